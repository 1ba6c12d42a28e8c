//! The translation of Kafka's `server.properties` into a configuration file. It prints only the values of
//! settings that have an equivalent, because any other may be a secret.

mod listeners;
mod properties;
#[cfg(test)]
mod tests;

use crate::kafka_names::{Equivalent, lookup};
use crate::units::quoted;
use crate::{Config, LoadedConfig, PATH_SEPARATOR, keys};
use flumen_model::node::address_limits::AddressLimits;
use flumen_model::{Code, Error, Result};
use listeners::Listeners;
use properties::{Properties, Property};
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 1 << 20;
const LOGIN_MODULES: [&str; 2] =
    ["org.apache.kafka.common.security.", "com.sun.security.auth.module.Krb5LoginModule"];

/// Why a setting is not simply in the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NoteKind {
    /// The result would authenticate or authorize clients differently.
    Security,
    /// The operator must do something.
    Step,
    /// It has no equivalent.
    NoEquivalent,
    /// Flumen does not need it.
    Unnecessary,
}

impl NoteKind {
    fn heading(self) -> &'static str {
        match self {
            NoteKind::Security => "Authentication or authorization that is NOT carried over",
            NoteKind::Step => "Left to do",
            NoteKind::NoEquivalent => "No equivalent",
            NoteKind::Unnecessary => "Unnecessary",
        }
    }
}

/// A remark on one setting.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Note {
    /// Its kind.
    pub kind: NoteKind,
    /// The setting's name, or its line.
    pub setting: String,
    /// The reason or the remedy.
    pub text: String,
}

/// The result of an import.
#[derive(Debug, Serialize)]
pub struct Import {
    /// The file, with the notes as comments.
    pub toml: String,
    /// The notes, ordered by kind.
    pub notes: Vec<Note>,
}

impl Import {
    /// Reads and translates a file.
    pub fn read(path: &Path) -> Result<Import> {
        let invalid = |cause: String| {
            Error::new(Code::InvalidSetting, format!("failed to import {}: {cause}", path.display()))
        };
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| invalid(format!("{error}; pass a broker's server.properties")))?;
        Import::parse(&bytes).map_err(invalid)
    }

    fn parse(bytes: &[u8]) -> std::result::Result<Import, String> {
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err("it is larger than 1 MiB; pass a broker's server.properties".to_owned());
        }
        let text = flumen_model::text::decode(bytes).map_err(|invalid| invalid.to_string())?;
        let properties = properties::parse(&text)
            .map_err(|line| format!("line {line} has an invalid \\u escape; write a backslash as \\\\"))?;
        if properties.keys().all(|name| lookup(name).is_none()) {
            return Err("it has no broker setting; pass a broker's server.properties".to_owned());
        }
        let mut draft = Draft::default();
        let listeners = Listeners::translate(&properties, &mut draft);
        draft.translate_all(&properties, &listeners);
        Ok(draft.finish())
    }
}

/// An import in progress.
#[derive(Default)]
struct Draft {
    /// The TOML literals by key.
    values: BTreeMap<&'static str, String>,
    notes: Vec<Note>,
}

impl Draft {
    fn note(&mut self, kind: NoteKind, setting: &str, text: &str) {
        let printable = |text: &str| text.replace(char::is_control, " ");
        self.notes.push(Note { kind, setting: printable(setting), text: printable(text) });
    }

    /// The error says why the key cannot have the value.
    fn set(&mut self, path: &'static str, value: &str) -> std::result::Result<(), String> {
        check_printable(value)?;
        let key = keys().into_iter().find(|key| key.path() == path).expect("the table has only valid keys");
        let mut config = Config::default();
        key.set(&mut config, value).map_err(|cause| format!("{path} {cause}"))?;
        self.values.insert(path, key.literal(&config));
        Ok(())
    }

    fn translate_all(&mut self, properties: &Properties, listeners: &Listeners) {
        let mut ordered = Vec::from_iter(properties);
        ordered.sort_by_cached_key(|(name, _)| lookup(name).map(|(position, _)| position));
        for (name, property) in ordered {
            let Some(general) = listeners.general_name(name) else {
                self.note(NoteKind::Unnecessary, &shown(name, property), "its listener is not imported");
                continue;
            };
            match lookup(general).map(|(_, equivalent)| equivalent) {
                Some(Equivalent::Key(_) | Equivalent::Scaled(..)) if general != name => {
                    self.note(NoteKind::NoEquivalent, name, "it cannot be set for one listener");
                }
                Some(login @ Equivalent::Login(key)) => {
                    match listeners.count_values(properties, general, key) {
                        0 => self.note(NoteKind::Unnecessary, name, "no listener uses it"),
                        1 => self.translate(name, &property.value, login),
                        _ => self.note(
                            NoteKind::Security,
                            name,
                            &format!("{key} has one value for all listeners"),
                        ),
                    }
                }
                _ if general == "sasl.jaas.config"
                    && !LOGIN_MODULES.iter().any(|known| property.value.starts_with(known)) =>
                {
                    self.note(
                        NoteKind::Security,
                        name,
                        "its login module is not one of Kafka's, and a node runs no Java classes",
                    );
                }
                Some(equivalent) => self.translate(&shown(name, property), &property.value, equivalent),
                None => {
                    let is_security = ["auth", "acl", "ldap"]
                        .iter()
                        .any(|part| general.split('.').any(|word| word.starts_with(part)));
                    let kind = if is_security { NoteKind::Security } else { NoteKind::NoEquivalent };
                    self.note(kind, &shown(name, property), "Flumen does not know this setting");
                }
            }
        }
    }

    fn translate(&mut self, name: &str, value: &str, equivalent: Equivalent) {
        match equivalent {
            Equivalent::Key(key) => self.carry_over(name, key, value),
            Equivalent::Scaled(key, factor) => match value.parse::<i64>() {
                Ok(number) => self.carry_over(name, key, &number.saturating_mul(factor).max(-1).to_string()),
                Err(_) => self.leave_out(name, key, "its value is no whole number"),
            },
            Equivalent::Login(key) => {
                let before = self.values.get(key).cloned();
                if let Err(cause) = self.set(key, value.trim_prefix("file://")) {
                    self.note(NoteKind::Security, name, &cause);
                } else if before.is_some_and(|before| before != self.values[key]) {
                    self.note(NoteKind::Security, name, &format!("{key} has one value for all listeners"));
                }
            }
            Equivalent::Listener(_) => {}
            Equivalent::Only(known, advice) => {
                match value.is_empty() || known.iter().any(|one| one.eq_ignore_ascii_case(value)) {
                    true => self.note(NoteKind::Unnecessary, name, "this is built in"),
                    false => self.note(NoteKind::Security, name, advice),
                }
            }
            Equivalent::Step(advice) => self.note(NoteKind::Step, name, advice),
            Equivalent::Missing(advice) => self.note(NoteKind::NoEquivalent, name, advice),
            Equivalent::Unnecessary(reason) => self.note(NoteKind::Unnecessary, name, reason),
        }
    }

    fn carry_over(&mut self, name: &str, key: &'static str, value: &str) {
        let value = match (key, value) {
            (_, "") => return self.leave_out(name, key, "it is empty"),
            ("data", _) => {
                self.note(
                    NoteKind::Step,
                    name,
                    "on a machine that has Kafka's files, keep them, and give data other directories",
                );
                Vec::from_iter(value.split(',').map(str::trim).filter(|one| !one.is_empty()))
                    .join(PATH_SEPARATOR)
            }
            ("default_replicas", "1") => {
                let text = "new and mirrored topics get one replica, and lose their records with its disk; in a \
                    cluster, delete default_replicas";
                self.note(NoteKind::Step, name, text);
                value.to_owned()
            }
            ("default_replicas", "2" | "4") => {
                self.note(
                    NoteKind::NoEquivalent,
                    name,
                    "raised by one, because a topic has 1, 3 or 5 replicas",
                );
                (if value == "2" { "3" } else { "5" }).to_owned()
            }
            ("limits.connections_per_address_overrides", _) => {
                let (valid, others): (Vec<_>, Vec<_>) =
                    value.split(',').partition(|entry| entry.parse::<AddressLimits>().is_ok());
                if !others.is_empty() {
                    self.note(NoteKind::Step, name, "add the IP addresses of its host names");
                }
                valid.join(",")
            }
            ("auto_create_topics", _) => value.to_lowercase(),
            _ => value.to_owned(),
        };
        if let Err(cause) = self.set(key, &value) {
            self.leave_out(name, key, &cause);
        }
    }

    fn leave_out(&mut self, name: &str, key: &'static str, cause: &str) {
        self.values.remove(key);
        self.note(NoteKind::NoEquivalent, name, cause);
        // The default retention would delete records that Kafka keeps.
        if matches!(key, "topic.retention.ms" | "topic.cleanup.policy") {
            self.values.insert("topic.retention.ms", "-1".to_owned());
            self.note(
                NoteKind::Step,
                name,
                "topics now keep their records forever; set retention.ms where they should not",
            );
        }
        if key == "topic.cleanup.policy" && self.values.remove("topic.retention.bytes").is_some() {
            let text =
                "log.retention.bytes is left out, because it would delete from topics that Kafka compacts";
            self.note(NoteKind::Step, name, text);
        }
    }

    fn finish(mut self) -> Import {
        // Dotted keys let the operator append a line without landing in a table.
        let lines = keys().into_iter().filter_map(|key| {
            let (path, literal) = self.values.get_key_value(key.path().as_str())?;
            Some(format!("{path} = {literal}\n"))
        });
        let mut toml = String::from_iter(lines);
        if let Err(error) = LoadedConfig::from_text("this file,", &toml, &[]) {
            self.note(NoteKind::Step, "before a node can start", &error.message);
        }
        if self.notes.iter().any(|note| note.kind == NoteKind::Security) {
            toml +=
                "\n# No node starts with the next line. Delete it once the first notes below are resolved.\n";
            toml += "import_is_incomplete = true\n";
        }
        self.notes.sort();
        self.notes.dedup();
        for notes in self.notes.chunk_by(|one, next| one.kind == next.kind) {
            toml += &format!("\n# {}:\n", notes[0].kind.heading());
            toml.extend(notes.iter().map(|note| format!("#   {}: {}\n", note.setting, note.text)));
        }
        Import { toml, notes: self.notes }
    }

    fn set_list(&mut self, path: &'static str, values: impl Iterator<Item = String>) {
        self.values.insert(path, format!("[{}]", Vec::from_iter(values.map(|one| quoted(&one))).join(", ")));
    }
}

/// A stray backslash makes the next line part of a value.
fn check_printable(value: &str) -> std::result::Result<(), String> {
    let compact = value.to_lowercase().replace(char::is_whitespace, "");
    let has_secret = ["password", "secret", "token", ".config", "key", ".info"]
        .iter()
        .any(|word| compact.contains(&format!("{word}=")) || compact.contains(&format!("{word}:")));
    let has_jaas_user = compact.split_once("user_").is_some_and(|(_, rest)| rest.contains('='));
    if has_secret || has_jaas_user || compact.contains("loginmodule") || compact.contains(".password") {
        Err("its value seems to contain a secret; check the end of its line".to_owned())
    } else if value.contains("${") && !value.starts_with("RULE:") {
        Err("its value has a variable; replace that first".to_owned())
    } else {
        Ok(())
    }
}

/// A line of a JAAS value that lacks its backslash reads as a key, so only what looks like a setting is
/// named.
fn shown(name: &str, property: &Property) -> String {
    let is_plain = name.len() <= 200
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_'));
    match is_plain && (lookup(name).is_some() || (name.contains('.') && !property.value.is_empty())) {
        true => name.to_owned(),
        false => format!("line {}", property.line),
    }
}
