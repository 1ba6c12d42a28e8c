//! The address and login of a schema registry, from a node's settings, flags or a context.

use crate::Config;
use crate::security::Text;
use crate::units::{ValueType, quoted};
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// How to reach a schema registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrySettings {
    /// Its URL.
    pub url: RegistryUrl,
    /// A PEM file with its CA; `None` trusts the system's.
    pub ca: Option<PathBuf>,
    /// The user, or API key, for basic authentication.
    pub user: Option<String>,
    /// A file with that user's password.
    pub password_file: Option<PathBuf>,
}

/// An http or https URL without a login, a query or a final slash. So it is safe to print.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryUrl(String);

impl RegistryUrl {
    /// Whether it uses TLS.
    pub fn is_https(&self) -> bool {
        self.0.starts_with("https:")
    }
}

impl FromStr for RegistryUrl {
    type Err = String;

    /// The error never repeats the text, which may hold a password.
    fn from_str(text: &str) -> Result<RegistryUrl, String> {
        let text = text.trim();
        if text.contains('@') {
            return Err("cannot contain a login; give the user and a password file separately".to_owned());
        }
        let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or_default();
        let is_plain = |char: char| char.is_ascii_graphic() && !"?#,\\".contains(char);
        if rest.is_empty() || rest.starts_with('/') || !rest.chars().all(is_plain) {
            return Err(
                "must be one http or https URL without a query, such as http://localhost:8081".to_owned()
            );
        }
        Ok(RegistryUrl(text.trim_end_matches('/').to_owned()))
    }
}

impl fmt::Display for RegistryUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

pub(super) struct UrlOrOff;

impl ValueType<Option<RegistryUrl>> for UrlOrOff {
    const NAME: &'static str = "URL or \"off\"";
    fn parse(text: &str) -> Result<Option<RegistryUrl>, String> {
        if text.trim() == "off" { Ok(None) } else { text.parse().map(Some) }
    }
    fn literal(value: &Option<RegistryUrl>) -> String {
        quoted(value.as_ref().map_or("off", |url| &url.0))
    }
}

pub(super) struct RegistryUser;

impl ValueType<String> for RegistryUser {
    const NAME: &'static str = Text::NAME;
    fn parse(text: &str) -> Result<String, String> {
        // Kafka's clients take `key:secret` in one setting.
        if text.contains(':') {
            return Err(
                "cannot contain a colon; put the password into schema_registry_password_file".to_owned()
            );
        }
        Text::parse(text)
    }
    fn literal(value: &String) -> String {
        Text::literal(value)
    }
}

impl Config {
    /// The registry with which the console decodes records, if there is one.
    pub fn registry_settings(&self) -> Option<RegistrySettings> {
        Some(RegistrySettings {
            url: self.schema_registry.clone()?,
            ca: self.schema_registry_ca.clone(),
            user: Some(self.schema_registry_user.clone()).filter(|user| !user.is_empty()),
            password_file: self.schema_registry_password_file.clone(),
        })
    }
}
