//! The environment's HTTP proxy. reqwest's own rules would change the route of existing nodes: it ignores
//! `HTTP_PROXY` for an https URL, and reads `NO_PROXY` differently.

use http::Uri;

/// The first valid one counts.
const VARIABLES: [&str; 6] =
    ["ALL_PROXY", "all_proxy", "HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];

pub(super) struct Proxy {
    /// Messages name only the host, because the URL may hold a password.
    pub(super) host: String,
    pub(super) url: String,
    /// `NO_PROXY`, in lower case.
    exceptions: String,
}

impl Proxy {
    /// `None` also for a SOCKS proxy, which is not supported.
    pub(super) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Option<Proxy> {
        let mut valid = VARIABLES.into_iter().filter_map(|name| variable(name)?.parse::<Uri>().ok());
        let uri = valid.find(|uri| uri.host().is_some())?;
        let scheme = uri.scheme_str().unwrap_or("http");
        if !matches!(scheme, "http" | "https") {
            return None;
        }
        let exceptions = variable("NO_PROXY").or_else(|| variable("no_proxy")).unwrap_or_default();
        Some(Proxy {
            host: uri.host()?.to_owned(),
            url: format!("{scheme}://{}", uri.authority()?),
            exceptions: exceptions.to_ascii_lowercase(),
        })
    }

    pub(super) fn applies_to(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        !self.exceptions.split(',').any(|pattern| matches_host(pattern.trim(), &host))
    }
}

fn matches_host(pattern: &str, host: &str) -> bool {
    if let Some(suffix) = pattern.strip_prefix('*') {
        host.ends_with(suffix)
    } else if pattern.starts_with('.') {
        host.ends_with(pattern)
    } else if let Some(prefix) = pattern.strip_suffix('*') {
        host.starts_with(prefix)
    } else {
        pattern.trim_matches(['[', ']', '.']) == host.trim_end_matches('.')
    }
}
