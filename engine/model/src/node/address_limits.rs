//! The connection limits of single client addresses, in the syntax of Kafka's
//! `max.connections.per.ip.overrides`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The default of `limits.connections_per_address_max`, which is Kafka's value for no limit.
pub const UNLIMITED: usize = i32::MAX as usize;
const ENTRIES_MAX: usize = 1_000;
/// The text must fit into a string of Kafka's protocol.
const TEXT_BYTES_MAX: usize = 32_000;

/// The most connections by canonical address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressLimits(BTreeMap<IpAddr, u32>);

impl AddressLimits {
    /// The limit of a canonical address.
    pub fn of(&self, address: IpAddr, default: usize) -> usize {
        self.0.get(&address).map_or(default, |limit| *limit as usize)
    }

    /// Whether no address has a limit of its own.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromStr for AddressLimits {
    /// The expected form.
    type Err = String;

    fn from_str(text: &str) -> Result<AddressLimits, String> {
        let parse = |entry: &str| {
            let (address, limit) = entry.rsplit_once(':')?;
            let address: IpAddr = address.trim().trim_matches(['[', ']']).parse().ok()?;
            Some((address.to_canonical(), limit.trim().parse().ok()?))
        };
        let entries = || text.split(',').filter(|entry| !entry.trim().is_empty());
        if text.len() > TEXT_BYTES_MAX || entries().count() > ENTRIES_MAX {
            return Err(format!("a list of at most {ENTRIES_MAX} entries and {TEXT_BYTES_MAX} characters"));
        }
        let limits = entries().map(parse).collect::<Option<_>>();
        limits
            .map(AddressLimits)
            .ok_or_else(|| "a list such as 10.0.0.7:200,[::1]:50, without host names".to_owned())
    }
}

impl fmt::Display for AddressLimits {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(
            &Vec::from_iter(self.0.iter().map(|(address, limit)| format!("{address}:{limit}"))).join(","),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_become_canonical_and_host_names_are_refused() {
        let limits: AddressLimits = " [::1]:5, ::ffff:10.0.0.7:0,".parse().unwrap();
        assert_eq!(limits.to_string(), "10.0.0.7:0,::1:5");
        assert_eq!(limits.to_string().parse(), Ok(limits));
        for text in ["localhost:5", "10.0.0.7", "::1", "10.0.0.7:-1", &"10.0.0.7:1,".repeat(ENTRIES_MAX + 1)]
        {
            assert!(text.parse::<AddressLimits>().is_err(), "{text}");
        }
    }
}
