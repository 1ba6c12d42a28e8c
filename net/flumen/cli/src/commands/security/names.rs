//! Validation of host names and client names, which become folder names and go into certificates.

use super::folder::{ADMIN, ADMIN_VERIFIERS, CA, CA_KEY, PEER_SECRET};
use crate::print::escape;
use flumen_model::{Code, Error, Result};
use flumen_tls::rustls::pki_types::DnsName;
use std::net::{IpAddr, SocketAddr};

/// The limit of a certificate's common name.
const CLIENT_NAME_BYTES_MAX: usize = 64;

/// Checks a name that becomes a folder beside the CA's files.
pub(crate) fn check_folder_name(name: &str) -> Result<()> {
    if name.is_empty() || name.starts_with(['.', '-']) || name.contains('/') || escape::line(name) != name {
        return Err(invalid(
            name,
            "a folder name must not be empty, start with . or -, or contain / or control characters",
        ));
    }
    if [ADMIN, CA, CA_KEY, PEER_SECRET, ADMIN_VERIFIERS].iter().any(|taken| taken.eq_ignore_ascii_case(name))
    {
        return Err(invalid(name, "`flumen security init` uses that name itself; choose another"));
    }
    Ok(())
}

/// Allows only characters that a distinguished name does not escape, so that the principal is `User:CN=NAME`.
pub(super) fn check_client(name: &str) -> Result<()> {
    check_folder_name(name)?;
    if name.len() > CLIENT_NAME_BYTES_MAX
        || !name.chars().all(|char| char.is_alphanumeric() || "._-@".contains(char))
    {
        return Err(invalid(name, "a client name has at most 64 letters, digits and the characters . _ - @"));
    }
    Ok(())
}

pub(super) fn check_host(host: &str) -> Result<()> {
    check_folder_name(host)?;
    check_address(host, host)
}

/// An alternative name may be a wildcard, such as `*.example.com`.
pub(super) fn check_alt_name(name: &str) -> Result<()> {
    check_address(name, name.strip_prefix("*.").unwrap_or(name))
}

fn check_address(given: &str, host: &str) -> Result<()> {
    match host.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => Err(invalid(
            given,
            "clients cannot connect to a wildcard address; give the node's host name or IP address",
        )),
        Ok(_) => Ok(()),
        Err(_) if DnsName::try_from(host).is_ok() && !host.ends_with('.') => Ok(()),
        Err(_) => Err(invalid(
            given,
            "expected a host name or an IP address, without a port, brackets or a final dot",
        )),
    }
}

/// Trims the items of a comma-separated list, and drops repeats, since several nodes may share a host.
pub(super) fn distinct<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let mut distinct: Vec<&str> = Vec::new();
    for name in names.into_iter().map(str::trim) {
        if !distinct.iter().any(|seen| seen.eq_ignore_ascii_case(name)) {
            distinct.push(name);
        }
    }
    distinct
}

/// A host's address with the default native port.
pub(super) fn native_address(host: &str) -> String {
    let port = flumen_config::NATIVE_PORT;
    host.parse()
        .map_or_else(|_| format!("{host}:{port}"), |address| SocketAddr::new(address, port).to_string())
}

fn invalid(name: &str, rule: &str) -> Error {
    let name: String = name.chars().take(80).collect();
    Error::new(Code::InvalidName, format!("invalid name \"{}\": {rule}", escape::line(&name)))
}
