//! Security metrics: certificates, the mode, and the counters of logins, denials and throttling. A node
//! without security has none of them.

use super::{Family, Labels, Value};
use flumen_access::{Counter, Counters};
use flumen_model::UnixMillis;
use flumen_model::security::SecurityMode;
use flumen_secrets::oauth::KeyStatus;
use prometheus_client::registry::Unit;

/// The state of a node's security at the time of a scrape.
pub(crate) struct SecurityReport<'a> {
    pub(crate) mode: SecurityMode,
    pub(crate) certificate_expiry: UnixMillis,
    pub(crate) ca_expiry: UnixMillis,
    pub(crate) reload_failures: u64,
    pub(crate) is_reload_failing: bool,
    pub(crate) crl_expiry: Option<UnixMillis>,
    pub(crate) oauth_keys: Option<KeyStatus>,
    pub(crate) counters: &'a Counters,
}

pub(super) fn families(report: &SecurityReport<'_>) -> Vec<Family> {
    let one = |name, unit, help, value| Family { name, unit, help, rows: vec![(Labels::new(), value)] };
    let count = |name, help, counter: &Counter| one(name, None, help, Value::Counter(counter.get()));
    let modes = SecurityMode::ALL
        .iter()
        .map(|mode| (vec![("mode", mode.name().to_owned())], Value::Gauge(u64::from(*mode == report.mode))));
    let expiries = [("node", report.certificate_expiry), ("ca", report.ca_expiry)].map(|(name, expiry)| {
        (vec![("certificate", name.to_owned())], Value::Seconds(expiry.0 as f64 / 1e3))
    });
    let counters = report.counters;
    let mut families = vec![
        Family {
            name: "security_mode",
            unit: None,
            help: "1 for the security mode in effect",
            rows: modes.collect(),
        },
        Family {
            name: "certificate_expiry_timestamp",
            unit: Some(Unit::Seconds),
            help: "When a certificate in use expires, in seconds since the Unix epoch",
            rows: expiries.into(),
        },
        one(
            "certificate_reload_failing",
            None,
            "1 while the certificate files have changed and cannot be used",
            Value::Gauge(report.is_reload_failing.into()),
        ),
        one(
            "certificate_reload_failures",
            None,
            "Failed attempts to reload the certificates",
            Value::Counter(report.reload_failures),
        ),
        count("tls_handshakes", "Completed TLS handshakes with clients", &counters.handshakes),
        count("tls_handshake_failures", "Failed TLS handshakes with clients", &counters.handshake_failures),
        count("logins", "Successful SASL logins and re-authentications", &counters.logins),
        count("login_failures", "Failed logins", &counters.login_failures),
        count("access_denials", "Operations that the ACLs denied", &counters.denials),
        count(
            "throttled_requests",
            "Requests that put a client over its quota",
            &counters.throttled_requests,
        ),
        one(
            "throttle",
            Some(Unit::Seconds),
            "The total throttle time of those requests",
            Value::SecondsCounter(counters.throttle_ms.get() as f64 / 1e3),
        ),
    ];
    let time = |name, help, time: UnixMillis| {
        one(name, Some(Unit::Seconds), help, Value::Seconds(time.0 as f64 / 1e3))
    };
    families.extend(report.crl_expiry.map(|expiry| {
        time("crl_next_update_timestamp", "When a revocation list is due for an update", expiry)
    }));
    families.extend(report.oauth_keys.as_ref().map(|keys| {
        let help = "When the identity provider's keys were last loaded; 0 without keys";
        time("oauth_keys_loaded_timestamp", help, keys.loaded.unwrap_or_default())
    }));
    families
}
