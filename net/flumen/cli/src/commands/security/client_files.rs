//! A client's folder: its credentials, and ready-made settings for the command line, Java and librdkafka.

use super::folder::{self, CA, CERTIFICATE, Entry, KEY, PASSWORD};
use flumen_model::{Code, Error, Result};
use flumen_tls::Pem;
use flumen_tls::issue::Issued;
use std::fmt::Write as _;
use std::path::Path;

/// The settings of Flumen's own client.
pub(crate) const PROFILE: &str = "client.toml";
const JAVA: &str = "java.properties";
const LIBRDKAFKA: &str = "librdkafka.properties";
/// The files of a client that logs in with a password.
pub(crate) const PASSWORD_FILES: [&str; 5] = [PASSWORD, PROFILE, JAVA, LIBRDKAFKA, CA];
const JAVA_CA: &str = "ssl.truststore.certificates";
const JAVA_KEY: &str = "ssl.keystore.key";
const JAVA_CHAIN: &str = "ssl.keystore.certificate.chain";
const MECHANISM: &str = "SCRAM-SHA-256";

/// How a client connects.
pub(crate) struct ClientProfile<'a> {
    /// The CAs to trust. With `None`, the settings refer to a `ca.pem` that the user must add.
    pub(crate) ca: Option<&'a Pem>,
    /// Native addresses, as `host:port`.
    pub(crate) servers: &'a [String],
    pub(crate) login: Login<'a>,
}

/// How a client authenticates.
#[derive(Clone, Copy)]
pub(crate) enum Login<'a> {
    Password { username: &'a str, password: &'a str },
    Certificate(&'a Issued),
}

/// A password of 128 random bits.
pub(crate) fn generate_password() -> String {
    folder::random_hex::<16>()
}

/// Creates the folder, or replaces its files.
pub(crate) fn write(path: &Path, profile: &ClientProfile<'_>) -> Result<()> {
    let refused = |cause: &str| {
        Error::new(
            Code::InvalidRequest,
            format!("failed to write client settings to {}: {cause}", path.display()),
        )
    };
    if folder::is_node_folder(path) {
        return Err(refused("it is a node's folder; choose another name"));
    }
    let absolute = std::path::absolute(path).map_err(|error| refused(&error.to_string()))?;
    let absolute = absolute.to_str().filter(|text| !text.contains(char::is_control)).ok_or_else(|| {
        refused("a settings file cannot hold its path; choose a UTF-8 path without control characters")
    })?;
    let ca = profile.ca.map(Pem::certificates_only).transpose()?;
    let mut entries: Vec<Entry> = vec![
        (PROFILE, flumen_settings(profile)),
        (JAVA, java_settings(profile.login, ca.as_deref(), absolute)),
        (LIBRDKAFKA, librdkafka_settings(profile.login, absolute)),
    ];
    entries.extend(ca.map(|ca| (CA, ca)));
    match profile.login {
        Login::Password { password, .. } => entries.push((PASSWORD, format!("{password}\n"))),
        Login::Certificate(issued) => {
            entries.extend([(KEY, issued.key.clone()), (CERTIFICATE, issued.certificate.clone())]);
        }
    }
    folder::replace(path, &entries)
}

/// Replaces the CAs of a folder, also where its Java settings embed them.
pub(super) fn replace_ca(path: &Path, ca: &str) -> Result<()> {
    replace_embedded(path, &[(CA, JAVA_CA, ca)])
}

/// Replaces the certificate of a folder, also where its Java settings embed it.
pub(super) fn replace_certificate(path: &Path, issued: &Issued) -> Result<()> {
    replace_embedded(path, &[(KEY, JAVA_KEY, &issued.key), (CERTIFICATE, JAVA_CHAIN, &issued.certificate)])
}

/// Each file has its name, its Java property and its text. Other lines of the settings may be the user's, and
/// stay.
fn replace_embedded(path: &Path, files: &[(&'static str, &str, &str)]) -> Result<()> {
    let update = |line: &str| match files
        .iter()
        .find(|(_, key, _)| line.split('=').next().map(str::trim) == Some(key))
    {
        Some((_, key, text)) => format!("{key}={}\n", escape_property(text)),
        None => line.to_owned(),
    };
    let java = folder::read(path, JAVA)?.map(|text| (JAVA, text.split_inclusive('\n').map(update).collect()));
    let entries = files.iter().map(|(name, _, text)| (*name, (*text).to_owned()));
    folder::replace(path, &Vec::from_iter(java.into_iter().chain(entries)))
}

fn flumen_settings(profile: &ClientProfile<'_>) -> String {
    let servers = profile.servers.join(",");
    let login: &[(&str, &str)] = match profile.login {
        Login::Password { username, .. } => {
            &[("mechanism", MECHANISM), ("username", username), ("password_file", PASSWORD)]
        }
        Login::Certificate(_) => &[("certificate", CERTIFICATE), ("key", KEY)],
    };
    let mut text =
        String::from("# For `flumen --credentials` and the Rust client. Paths are relative to this file.\n");
    for (key, value) in [("servers", servers.as_str()), ("ca", CA)].iter().chain(login) {
        if !value.is_empty() {
            let _ = writeln!(text, "{key} = {}", toml::Value::from(*value));
        }
    }
    text
}

/// The certificates are inline, so the file works wherever it is copied.
fn java_settings(login: Login<'_>, ca: Option<&str>, folder: &str) -> String {
    let mut text =
        String::from("# For Kafka's Java clients and tools, 2.7 or later. Add bootstrap.servers.\n");
    let mut set = |key: &str, value: &str| text.push_str(&format!("{key}={}\n", escape_property(value)));
    match login {
        Login::Password { username, password } => {
            const MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
            let username = escape_jaas(username);
            let password = escape_jaas(password);
            set("security.protocol", "SASL_SSL");
            set("sasl.mechanism", MECHANISM);
            set(
                "sasl.jaas.config",
                &format!("{MODULE} required username=\"{username}\" password=\"{password}\";"),
            );
        }
        Login::Certificate(issued) => {
            set("security.protocol", "SSL");
            set("ssl.keystore.type", "PEM");
            set(JAVA_CHAIN, &issued.certificate);
            set(JAVA_KEY, &issued.key);
        }
    }
    set("ssl.truststore.type", "PEM");
    match ca {
        Some(ca) => set(JAVA_CA, ca),
        None => set("ssl.truststore.location", &format!("{folder}/{CA}")),
    }
    text
}

/// The format has no escapes and no multi-line values, so the certificates are named by path.
fn librdkafka_settings(login: Login<'_>, folder: &str) -> String {
    let mut text = String::from(
        "# For librdkafka and `kcat -F`. Add bootstrap.servers, and update the paths if you move this \
         folder.\n",
    );
    let mut set = |key: &str, value: &str| {
        let _ = if value.contains(char::is_control) || value.trim() != value {
            writeln!(text, "# Set {key} in your program: this format cannot hold its value.")
        } else {
            writeln!(text, "{key}={value}")
        };
    };
    match login {
        Login::Password { username, password } => {
            set("security.protocol", "SASL_SSL");
            set("sasl.mechanism", MECHANISM);
            set("sasl.username", username);
            set("sasl.password", password);
        }
        Login::Certificate(_) => {
            set("security.protocol", "SSL");
            set("ssl.certificate.location", &format!("{folder}/{CERTIFICATE}"));
            set("ssl.key.location", &format!("{folder}/{KEY}"));
        }
    }
    set("ssl.ca.location", &format!("{folder}/{CA}"));
    // Off by default before librdkafka 2.0.
    set("ssl.endpoint.identification.algorithm", "https");
    // Older versions write a request as several TLS records, and Nagle's algorithm then delays it by 40 ms.
    set("socket.nagle.disable", "true");
    text
}

/// Escapes a quoted string of a JAAS entry.
fn escape_jaas(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r")
}

/// Escapes a value for `java.util.Properties`, which reads files as Latin-1.
fn escape_property(text: &str) -> String {
    let unit = |unit: u16| match u8::try_from(unit) {
        Ok(b'\\') => "\\\\".to_owned(),
        Ok(b'\n') => "\\n".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(unit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOGIN: Login<'static> = Login::Password { username: "o\"brien", password: "a\\b\"; é😀 " };

    #[test]
    fn java_settings_escape_for_jaas_and_then_for_properties() {
        let text = java_settings(LOGIN, None, "/tmp/größe");
        assert!(
            text.contains(r#"username="o\\"brien" password="a\\\\b\\"; \u00e9\ud83d\ude00 ";"#),
            "{text}"
        );
        assert!(text.contains("ssl.truststore.location=/tmp/gr\\u00f6\\u00dfe/ca.pem\n"), "{text}");
    }

    #[test]
    fn a_value_cannot_add_a_line_or_lose_its_blanks_in_librdkafka_settings() {
        for password in ["x\nsecurity.protocol=PLAINTEXT", "trailing "] {
            let text = librdkafka_settings(Login::Password { username: "app", password }, "/tmp");
            assert!(text.contains("# Set sasl.password") && !text.contains(password.trim()), "{text}");
        }
    }

    #[test]
    fn flumen_settings_are_toml_without_the_password() {
        let text = flumen_settings(&ClientProfile { ca: None, servers: &[], login: LOGIN });
        let table: toml::Table = text.parse().unwrap();
        assert_eq!(table["username"].as_str(), Some("o\"brien"));
        assert!(!table.contains_key("servers") && !text.contains('é'), "{text}");
    }
}
