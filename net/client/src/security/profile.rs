//! The reader of `client.toml`, the file with a client's security settings.

use super::{CredentialSource, PasswordMechanism, Security, secret_file};
use crate::servers::Servers;
use flumen_model::security::ScramMechanism;
use flumen_model::{Code, Error, Result};
use flumen_sasl::Mechanism;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

const FILE_NAME: &str = "client.toml";
const KEYS: [&str; 10] = [
    "servers",
    "ca",
    "certificate",
    "key",
    "server_name",
    "username",
    "password_file",
    "mechanism",
    "token_file",
    "tls",
];
const TLS_KEYS: [&str; 4] = ["ca", "certificate", "key", "server_name"];

struct Profile {
    /// Absolute, because a token file is read again after the program may have changed its directory.
    file: PathBuf,
    table: Table,
}

pub(super) fn read(path: &Path, ca: Option<&Path>) -> Result<Security> {
    let profile = Profile::parse(if path.is_dir() { path.join(FILE_NAME) } else { path.to_owned() })?;
    let security = profile.add_login(profile.transport(ca)?)?;
    Ok(Security { servers: profile.servers()?, ..security })
}

/// Names a hard-to-see character, as pasted from a web page or word processor.
fn lookalike(character: char) -> Option<&'static str> {
    match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("a no-break space"),
        '\u{2000}'..='\u{200d}' | '\u{3000}' => Some("a typographic space"),
        '\u{2018}'..='\u{201e}' => Some("a typographic quote"),
        _ => None,
    }
}

impl Profile {
    fn parse(file: PathBuf) -> Result<Profile> {
        let mut profile = Profile { file: std::path::absolute(&file).unwrap_or(file), table: Table::new() };
        let text = secret_file::text(&profile.file).map_err(|cause| profile.invalid(cause))?;
        // The parser's own report quotes the line, which is a secret if this is the wrong file.
        profile.table = text.parse().map_err(|error: toml::de::Error| {
            let before = &text.as_bytes()[..error.span().map_or(0, |span| span.start.min(text.len()))];
            let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
            if let Some(what) = text.lines().nth(line - 1).and_then(|line| line.chars().find_map(lookalike)) {
                return profile.invalid(format!("line {line} has {what}; replace it with a plain one"));
            }
            profile.invalid(format!(
                "line {line} is not valid TOML; name the {FILE_NAME} that `flumen user add` writes, or its \
                 folder"
            ))
        })?;
        match profile.table.keys().find(|key| !KEYS.contains(&key.as_str())).map(String::as_str) {
            None => Ok(profile),
            Some(secret @ ("password" | "token")) => Err(profile
                .invalid(format!("put the {secret} in a file of its own, and name that with {secret}_file"))),
            Some(key) => {
                Err(profile.invalid(format!("unknown key {key:.40?}; the keys are {}", KEYS.join(", "))))
            }
        }
    }

    fn invalid(&self, cause: impl Display) -> Error {
        let message = format!("failed to read the client settings {}: {cause}", self.file.display());
        Error::new(Code::InvalidSetting, message)
    }

    fn text(&self, key: &str) -> Result<Option<&str>> {
        match self.table.get(key) {
            None => Ok(None),
            Some(Value::String(text)) if !text.is_empty() => Ok(Some(text)),
            Some(_) => Err(self.invalid(format!("{key} must be a string in quotes, and not empty"))),
        }
    }

    fn path(&self, key: &str) -> Result<Option<PathBuf>> {
        let path = self.text(key)?;
        if path.is_some_and(|path| path.contains("-----BEGIN")) {
            return Err(self.invalid(format!("{key} must be the name of a file, not its contents")));
        }
        Ok(path.map(|path| self.beside(path)))
    }

    fn beside(&self, path: &str) -> PathBuf {
        self.file.parent().unwrap_or(Path::new("")).join(path)
    }

    fn servers(&self) -> Result<Option<Servers>> {
        let list = match self.table.get("servers") {
            None => return Ok(None),
            Some(Value::Array(all)) => {
                all.iter().map(Value::as_str).collect::<Option<Vec<_>>>().map(|all| all.join(","))
            }
            Some(one) => one.as_str().map(str::to_owned),
        };
        let list = list.ok_or_else(|| self.invalid("servers must be a list of \"host:port\""))?;
        list.parse().map(Some).map_err(|error| self.invalid(error))
    }

    fn transport(&self, ca: Option<&Path>) -> Result<Security> {
        let uses_tls = self.table.get("tls").map_or(Some(true), Value::as_bool);
        if !uses_tls.ok_or_else(|| self.invalid("tls must be true or false, without quotes"))? && ca.is_none()
        {
            return match TLS_KEYS.iter().find(|key| self.table.contains_key(**key)) {
                Some(key) => {
                    Err(self.invalid(format!("{key} has no effect with tls = false; remove one of them")))
                }
                None => Ok(Security::plaintext()),
            };
        }
        let ca = ca.map(Path::to_owned).or(self.path("ca")?);
        let ca = ca.or_else(|| Some(self.beside("ca.pem")).filter(|ca| ca.exists()));
        let ca = ca.ok_or_else(|| {
            self.invalid(
                "TLS needs the certificate of the cluster's CA; copy ca.pem beside this file, or set ca",
            )
        })?;
        let security = match (self.path("certificate")?, self.path("key")?) {
            (Some(certificate), Some(key)) => Security::mutual_tls(ca, certificate, key)?,
            (None, None) => Security::tls(ca)?,
            _ => return Err(self.invalid("a client certificate needs both certificate and key")),
        };
        match self.text("server_name")? {
            Some(name) => security.with_server_name(name).map_err(|error| self.invalid(error)),
            None => Ok(security),
        }
    }

    fn mechanism(&self) -> Result<Option<Mechanism>> {
        let Some(name) = self.text("mechanism")? else { return Ok(None) };
        Mechanism::from_name(&name.to_ascii_uppercase())
            .filter(|known| *known != Mechanism::Gssapi)
            .map(Some)
            .ok_or_else(|| {
                self.invalid(format!(
                    "unknown mechanism {name:.40?}; use SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER"
                ))
            })
    }

    fn add_login(&self, security: Security) -> Result<Security> {
        let mechanism = self.mechanism()?;
        match (self.text("username")?, self.path("password_file")?, self.path("token_file")?) {
            (None, None, None) if mechanism.is_none() => Ok(security),
            (Some(user), Some(file), None) => {
                let mechanism = match mechanism {
                    None | Some(Mechanism::Scram(ScramMechanism::Sha256)) => PasswordMechanism::ScramSha256,
                    Some(Mechanism::Scram(ScramMechanism::Sha512)) => PasswordMechanism::ScramSha512,
                    Some(Mechanism::Plain) => PasswordMechanism::Plain,
                    Some(other) => return Err(self.invalid(format!("{} needs token_file", other.name()))),
                };
                Ok(security.with_password_using(mechanism, user, &secret_file::password(&file)?))
            }
            (None, None, Some(file)) => {
                secret_file::token(&file)?;
                Ok(security.with_credentials(match mechanism {
                    None | Some(Mechanism::OAuthBearer) => CredentialSource::TokenFile(file),
                    Some(Mechanism::LocalToken) => CredentialSource::LocalTokenFile(file),
                    Some(other) => {
                        return Err(
                            self.invalid(format!("{} needs username and password_file", other.name()))
                        );
                    }
                }))
            }
            _ => Err(self.invalid("a login needs either username and password_file, or token_file")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(text: &str) -> Result<Security> {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE_NAME), text).unwrap();
        std::fs::write(folder.path().join("secret"), "hunter2\r\n").unwrap();
        read(folder.path(), None)
    }

    #[test]
    fn a_file_from_a_windows_editor_works() {
        let text = "\u{feff}# app\r\ntls = false\r\nservers = ['a:1', 'b:2']\r\nusername = 'app'\r\n\
                    password_file = 'secret'\r\nmechanism = 'scram-sha-512'\r\n";
        let security = read_text(text).unwrap();
        assert_eq!(security.servers().unwrap().to_string(), "a:1,b:2");
        assert_eq!(security.credentials().unwrap().mechanism().name(), "SCRAM-SHA-512");
    }

    #[test]
    fn each_mistake_names_the_file_and_the_remedy_but_no_secret() {
        for (text, remedy) in [
            ("username = 'app'\npassword_file = 'secret'", "copy ca.pem"),
            ("password = 'hunter2'", "password_file"),
            ("tls = false\nhunter2", "line 2"),
            ("\ntls\u{a0}= false", "line 2 has a no-break space"),
            ("username = “hunter2”", "typographic quote"),
            ("usename = 'app'", "the keys are"),
            ("tls = 'false'", "without quotes"),
            ("tls = false\nca = 'secret'", "remove one"),
            ("ca = 'secret'\nkey = 'secret'", "both certificate and key"),
            ("ca = '-----BEGIN hunter2'", "name of a file"),
            ("tls = false\nusername = 'app'", "username and password_file"),
            ("tls = false\nmechanism = 'PLAIN'", "username and password_file"),
            ("tls = false\nmechanism = 'PLAIN'\ntoken_file = 'secret'", "PLAIN needs"),
            ("tls = false\nmechanism = 'GSSAPI'", "SCRAM-SHA-256"),
            ("tls = false\nservers = 'a'", "host:port"),
            ("tls = false\nservers = [1]", "host:port"),
        ] {
            let message = read_text(text).unwrap_err().message;
            assert!(message.contains(FILE_NAME) && message.contains(remedy), "{text}: {message}");
            assert!(!message.contains("hunter2"), "{message}");
        }
    }

    #[test]
    fn a_missing_token_file_is_reported_before_the_first_connection() {
        let message = read_text("tls = false\ntoken_file = 'absent'").unwrap_err().message;
        assert!(message.contains("token file") && message.contains("absent"), "{message}");
    }
}
