//! Security settings: their value types and the constraints between them. No I/O. Secrets are in the files
//! that these settings name, never in a setting.

use super::Config;
use super::units::{Directory, Enumerated, ValueType, invalid_value, quoted};

use flumen_access::{
    CERTIFICATE_LOGIN, ClientCertificates, KerberosPolicy, ListenerPolicy, LoginPolicy, PrincipalSource,
};
use flumen_node::{Advertised, InitialMode};
use flumen_sasl::Mechanism;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

/// Clients renew a session at most once a second, shortly before it ends.
const SESSION_LIFETIME_MS_MIN: u64 = 2_000;
/// The settings that turn login methods on.
pub(super) const METHOD_SETTINGS: &str = "certificate needs tls_client_certificates, OAUTHBEARER needs \
    oauth_jwks, and GSSAPI needs kerberos_keytab";

/// A path, or `off`.
pub(super) struct PathOrOff;

impl ValueType<Option<PathBuf>> for PathOrOff {
    const NAME: &'static str = "path or \"off\"";
    fn parse(text: &str) -> Result<Option<PathBuf>, String> {
        if text == "off" { Ok(None) } else { Directory::parse(text).map(Some) }
    }
    fn literal(value: &Option<PathBuf>) -> String {
        value.as_ref().map_or_else(|| quoted("off"), Directory::literal)
    }
}

/// One line of text.
pub(super) struct Text;

impl ValueType<String> for Text {
    const NAME: &'static str = "text";
    fn parse(text: &str) -> Result<String, String> {
        match text.trim() {
            line if line.contains(char::is_control) => Err(invalid_value(text, "one line of text")),
            line => Ok(line.to_owned()),
        }
    }
    fn literal(value: &String) -> String {
        quoted(value)
    }
}

/// A URL or a path, or `off`.
pub(super) struct LocationOrOff;

impl ValueType<Option<String>> for LocationOrOff {
    const NAME: &'static str = "URL, path or \"off\"";
    fn parse(text: &str) -> Result<Option<String>, String> {
        let authority = text.split_once("://").and_then(|(_, rest)| rest.split('/').next());
        if authority.is_some_and(|authority| authority.contains('@')) {
            // The value is not repeated, since it holds a password.
            return Err("cannot contain a user name or password; signing keys are public".to_owned());
        }
        Text::parse(text).map(|location| Some(location).filter(|location| location != "off"))
    }
    fn literal(value: &Option<String>) -> String {
        quoted(value.as_deref().unwrap_or("off"))
    }
}

/// Names of login methods, or `all`.
pub(super) struct LoginMethods;

impl ValueType<Option<Vec<&'static str>>> for LoginMethods {
    const NAME: &'static str = "list or \"all\"";
    fn parse(text: &str) -> Result<Option<Vec<&'static str>>, String> {
        let method = |name: &str| {
            LoginPolicy::all_methods().find(|known| known.eq_ignore_ascii_case(name.trim())).ok_or_else(
                || {
                    invalid_value(
                        name,
                        &format!("all, or some of {}", Vec::from_iter(LoginPolicy::all_methods()).join(", ")),
                    )
                },
            )
        };
        (text != "all").then(|| text.split(',').map(method).collect()).transpose()
    }
    fn literal(value: &Option<Vec<&'static str>>) -> String {
        quoted(&value.as_ref().map_or("all".to_owned(), |methods| methods.join(",")))
    }
}

/// Principal mapping rules.
pub(super) struct MappingRules;

impl<Rules: FromStr<Err = String> + Display> ValueType<Rules> for MappingRules {
    const NAME: &'static str = "rules";
    fn parse(text: &str) -> Result<Rules, String> {
        text.parse()
    }
    fn literal(value: &Rules) -> String {
        quoted(&value.to_string())
    }
}

impl Enumerated for ClientCertificates {
    const NAME: &'static str = "off, optional or required";
    const ALL: &'static [(&'static str, Self)] =
        &[("off", Self::Off), ("optional", Self::Optional), ("required", Self::Required)];
}

impl Enumerated for PrincipalSource {
    const NAME: &'static str = "subject or uri";
    const ALL: &'static [(&'static str, Self)] = &[("subject", Self::Subject), ("uri", Self::Uri)];
}

/// The setting `initial_security_mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialModeChoice {
    /// Enforce, where that is possible.
    Auto,
    /// Admit all clients until the operator enforces.
    Observe,
}

impl Enumerated for InitialModeChoice {
    const NAME: &'static str = "auto or observe";
    const ALL: &'static [(&'static str, Self)] = &[("auto", Self::Auto), ("observe", Self::Observe)];
}

/// The `oauth_` settings.
#[derive(Clone, Debug, Default)]
pub struct OAuthSettings {
    /// A path, an `https` URL, or an `http` URL on loopback.
    pub jwks: String,
    /// A token's required issuer.
    pub issuer: String,
    /// The accepted audiences.
    pub audience: String,
    /// The CA of an `https` URL, instead of the system's.
    pub ca: Option<PathBuf>,
    /// The claim that holds the user name.
    pub principal_claim: String,
    /// The text before a token's user name.
    pub principal_prefix: String,
    /// The claim that lists a token's groups.
    pub groups_claim: String,
    /// The data directory.
    pub data: PathBuf,
}

impl Config {
    /// The mode of a directory that gets security for the first time.
    pub fn initial_mode(&self) -> InitialMode {
        match self.initial_security_mode {
            InitialModeChoice::Observe => InitialMode::Observe,
            InitialModeChoice::Auto if self.insecure => InitialMode::EnforceOrObserve,
            InitialModeChoice::Auto => InitialMode::EnforceOrRefuse,
        }
    }

    /// The settings for OAuth tokens, if they are accepted.
    pub fn oauth(&self) -> Option<OAuthSettings> {
        self.oauth_jwks.clone().map(|jwks| OAuthSettings {
            jwks,
            issuer: self.oauth_issuer.clone(),
            audience: self.oauth_audience.clone(),
            ca: self.oauth_ca.clone(),
            principal_claim: self.oauth_principal_claim.clone(),
            principal_prefix: self.oauth_principal_prefix.clone(),
            groups_claim: self.oauth_groups_claim.clone(),
            data: self.data.to_path_buf(),
        })
    }

    /// The settings for logins that all nodes should share. Of a path, only its use counts.
    pub fn login_settings(&self) -> BTreeMap<&'static str, String> {
        // Nodes compare this list, and those without Kerberos leave GSSAPI out.
        let is_listed = |method: &&str| {
            self.login.allows(method) && (*method != Mechanism::Gssapi.name() || self.is_usable(method))
        };
        let methods = Vec::from_iter(LoginPolicy::all_methods().filter(is_listed));
        let mut settings = BTreeMap::from([
            ("login_methods", methods.join(",")),
            ("tls_client_certificates", format!("{:?}", self.login.client_certificates).to_lowercase()),
            ("tls_client_ca", self.tls_client_ca.is_some().to_string()),
            ("tls_crl", self.tls_crl.is_some().to_string()),
            ("tls_principal_source", format!("{:?}", self.login.principal_source).to_lowercase()),
            ("tls_principal_rules", self.login.principal_rules.to_string()),
            ("tls_super_users", self.login.super_users.clone()),
            ("oauth_super_users", self.oauth_super_users.clone()),
            ("oauth_issuer", self.oauth_issuer.clone()),
            ("oauth_audience", self.oauth_audience.clone()),
            ("oauth_principal_claim", self.oauth_principal_claim.clone()),
            ("oauth_principal_prefix", self.oauth_principal_prefix.clone()),
            ("oauth_groups_claim", self.oauth_groups_claim.clone()),
            ("kerberos_keytab", self.kerberos_keytab.is_some().to_string()),
            ("kerberos_service", self.kerberos.service.clone()),
            ("kerberos_principal_rules", self.kerberos.rules.to_string()),
            ("kerberos_super_users", self.kerberos.super_users.clone()),
        ]);
        settings.extend(self.listener_settings());
        settings
    }

    /// The hosts that clients are told to connect to.
    pub fn advertised_hosts(&self) -> Vec<String> {
        self.hosts(true, |_| true)
    }

    /// Those that clients expect in the node's certificate.
    pub fn tls_hosts(&self) -> Vec<String> {
        self.hosts(true, |listener| listener.protocol.has_tls())
    }

    /// Those for which clients request Kerberos tickets.
    pub fn kerberos_hosts(&self) -> Vec<String> {
        self.hosts(false, |listener| listener.allows(Mechanism::Gssapi.name()))
    }

    fn hosts(&self, has_native: bool, is_selected: impl Fn(&ListenerPolicy) -> bool) -> Vec<String> {
        let host = |advertised: Option<Advertised>, listen: SocketAddr| {
            advertised.map_or_else(|| listen.ip().to_string(), |advertised| advertised.host)
        };
        let kafka = self
            .kafka_listeners()
            .into_iter()
            .zip(self.listener_policies())
            .filter(|(_, policy)| is_selected(policy))
            .map(|(listener, _)| host(listener.advertised, listener.listen));
        let native =
            self.peer.filter(|_| has_native).map(|_| host(self.native_advertised.clone(), self.native));
        let mut hosts: Vec<String> = kafka.chain(native).collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }

    /// Whether a login method has the settings that it needs.
    pub(super) fn is_usable(&self, method: &str) -> bool {
        match Mechanism::from_name(method) {
            _ if method == CERTIFICATE_LOGIN => self.login.client_certificates != ClientCertificates::Off,
            Some(Mechanism::OAuthBearer) => self.oauth_jwks.is_some(),
            Some(Mechanism::Gssapi) => self.kerberos_keytab.is_some(),
            _ => true,
        }
    }

    /// The constraints on the security settings: for each, whether it holds and the error message if not.
    pub(super) fn security_rules(&self) -> [(bool, String); 9] {
        let required = [&self.oauth_issuer, &self.oauth_audience, &self.oauth_principal_claim];
        let is_principal = |name: &str| name.contains('@') && !name.contains([':', ';']);
        let is_restricted =
            self.login != LoginPolicy::default() || self.tls_client_ca.is_some() || self.tls_crl.is_some();
        [
            (
                self.security.is_some() || !is_restricted,
                "login_methods and the tls_ settings have no effect without security; set security \
                 (--security FOLDER), or remove them"
                    .to_owned(),
            ),
            (
                self.login.methods.iter().flatten().all(|method| self.is_usable(method)),
                format!("login_methods lists a method that is off: {METHOD_SETTINGS}"),
            ),
            (
                self.security.is_some() || (self.oauth_jwks.is_none() && self.session_lifetime_ms == 0),
                "oauth_jwks and session_lifetime_ms have no effect without security; set security \
                 (--security FOLDER), or remove them"
                    .to_owned(),
            ),
            (
                self.oauth_jwks.is_none() || required.iter().all(|value| !value.is_empty()),
                "oauth_jwks requires oauth_issuer, oauth_audience and oauth_principal_claim; otherwise a \
                 token for any other service could log in"
                    .to_owned(),
            ),
            (
                self.security.is_some() || self.kerberos_keytab.is_none(),
                "kerberos_keytab needs security; run `flumen security init` and pass --security".to_owned(),
            ),
            (
                self.kerberos_keytab.is_some() || self.kerberos == KerberosPolicy::default(),
                "the kerberos_ settings have no effect without kerberos_keytab; set it, or remove them"
                    .to_owned(),
            ),
            (
                self.kerberos.super_users.split_terminator(',').all(is_principal),
                "kerberos_super_users must list whole principals, as in \"ann@REALM,bob@REALM\"".to_owned(),
            ),
            (
                self.login.methods.as_deref() != Some(&[Mechanism::Gssapi.name()]),
                "login_methods has only GSSAPI, which the command line and the console cannot use; remove \
                 it, and restrict Kafka's clients with kafka_login_methods"
                    .to_owned(),
            ),
            (
                self.session_lifetime_ms == 0 || self.session_lifetime_ms >= SESSION_LIFETIME_MS_MIN,
                format!("session_lifetime_ms must be 0, or at least {} s", SESSION_LIFETIME_MS_MIN / 1000),
            ),
        ]
    }
}
