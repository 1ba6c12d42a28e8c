//! The bootstrap addresses of a client: one node, or several of a cluster. They are only parsed here, not
//! resolved.

use flumen_model::{Code, Error, Result};
use std::fmt::{self, Display, Formatter};
use std::net::SocketAddr;
use std::str::FromStr;

/// The bootstrap addresses of one cluster, in the order in which they are tried: a comma-separated list of
/// `host:port`. A host is a name or an IP address, with IPv6 in brackets.
///
/// ```
/// use flumen_client::Servers;
///
/// let servers: Servers = "one.example:9644,[::1]:9644,10.0.0.3:9644".parse()?;
/// assert_eq!(servers.addresses().len(), 3);
/// # Ok::<(), flumen_client::model::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Servers(Vec<String>);

impl Servers {
    /// A single address without validation; an invalid one fails on connect.
    pub(crate) fn only(address: &str) -> Servers {
        Servers(vec![address.to_owned()])
    }

    /// The addresses; never empty.
    pub fn addresses(&self) -> &[String] {
        &self.0
    }
}

impl FromStr for Servers {
    type Err = Error;

    fn from_str(text: &str) -> Result<Servers> {
        let mut all: Vec<String> = Vec::new();
        for address in text.split(',').map(str::trim) {
            if !is_address(address) {
                let message = format!(
                    "invalid server address {address:?}; use host:port, commas between several, and \
                     brackets around an IPv6 address"
                );
                return Err(Error::new(Code::InvalidRequest, message));
            }
            if !all.iter().any(|known| known == address) {
                all.push(address.to_owned());
            }
        }
        Ok(Servers(all))
    }
}

impl From<SocketAddr> for Servers {
    fn from(address: SocketAddr) -> Servers {
        Servers(vec![address.to_string()])
    }
}

impl Display for Servers {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0.join(","))
    }
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_name =
        !host.is_empty() && host.chars().all(|one| one.is_alphanumeric() || matches!(one, '.' | '-' | '_'));
    port.parse::<u16>().is_ok_and(|port| port > 0) && (is_name || text.parse::<SocketAddr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_comma_separated_and_deduplicated() {
        let read = |text: &str| text.parse::<Servers>().map(|servers| servers.to_string());
        assert_eq!(read("a:1"), Ok("a:1".into()));
        assert_eq!(read("node-1.example:9644, [::1]:2,10.0.0.3:3,[::1]:2").unwrap(), {
            "node-1.example:9644,[::1]:2,10.0.0.3:3"
        });
    }

    #[test]
    fn an_invalid_address_is_rejected_with_the_expected_syntax() {
        for wrong in
            ["", "a", "a:", ":1", "a:0", "a:99999", "::1:9644", "http://a:1", "a b:1", "[a]:1", "a:1,,b:1"]
        {
            let error = wrong.parse::<Servers>().expect_err(wrong);
            assert!(error.message.contains("host:port"), "{wrong}: {error}");
        }
    }
}
