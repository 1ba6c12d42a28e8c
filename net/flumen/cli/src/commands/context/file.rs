//! The user's contexts file. It holds addresses and paths, and no secrets.

use crate::args::values;
use crate::commands::security::folder;
use flumen_client::Servers;
use flumen_config::schema_registry::{RegistrySettings, RegistryUrl};
use flumen_model::{Code, Error, Result};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

const FILE_NAME: &str = "contexts.toml";
const FILE_BYTES_MAX: u64 = 1024 * 1024;
const FIRST_LINE: &str = "# `flumen context` rewrites this file, and does not keep comments.\n";

/// The connection settings of one cluster, as the file has them.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    pub(super) server: String,
    pub(super) credentials: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) registry: Option<RegistryEntry>,
}

/// The cluster's schema registry, as the file has it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RegistryEntry {
    #[serde(deserialize_with = "checked_url")]
    pub(super) url: String,
    pub(super) ca: Option<PathBuf>,
    pub(super) user: Option<String>,
    pub(super) password_file: Option<PathBuf>,
}

/// `context list` prints the URL, so one with a password must not get that far.
fn checked_url<'de, D: Deserializer<'de>>(deserializer: D) -> std::result::Result<String, D::Error> {
    let url = String::deserialize(deserializer)?.parse::<RegistryUrl>();
    url.map(|url| url.to_string())
        .map_err(|cause| serde::de::Error::custom(format!("the registry's url {cause}")))
}

/// The contents of the file.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Contexts {
    pub(super) current: Option<String>,
    pub(super) contexts: BTreeMap<String, Entry>,
}

impl Contexts {
    pub(super) fn get(&self, name: &str) -> Result<&Entry> {
        self.contexts.get(name).ok_or_else(|| {
            let message = format!(
                "context {name:?} does not exist; see `flumen context list`, or create it with `flumen \
                 context add`"
            );
            Error::new(Code::InvalidRequest, message)
        })
    }
}

/// A context whose settings have been parsed.
pub(crate) struct Context {
    pub(crate) name: String,
    pub(crate) servers: Servers,
    pub(crate) credentials: Option<PathBuf>,
    pub(crate) registry: Option<RegistrySettings>,
}

/// The location of the file, which need not exist.
pub(super) struct ContextsFile {
    directory: PathBuf,
}

impl ContextsFile {
    pub(super) fn locate() -> Result<ContextsFile> {
        let configured = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
        let default = || std::env::home_dir().map(|home| home.join(".config"));
        let base = configured.filter(|path| path.is_absolute()).or_else(default);
        let base = base.filter(|path| path.is_absolute()).ok_or_else(|| {
            Error::new(Code::InvalidSetting, "failed to locate the contexts; set HOME or XDG_CONFIG_HOME")
        })?;
        Ok(ContextsFile { directory: base.join("flumen") })
    }

    pub(super) fn path(&self) -> PathBuf {
        self.directory.join(FILE_NAME)
    }

    pub(super) fn read(&self) -> Result<Contexts> {
        // This includes a home that the user may not enter, as under sudo or in a service.
        if !self.path().exists() {
            return Ok(Contexts::default());
        }
        let mut bytes = Vec::new();
        File::open(self.path())
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| self.invalid(error))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(self.invalid(format!("it exceeds {FILE_BYTES_MAX} bytes")));
        }
        let text = flumen_model::text::decode(&bytes).map_err(|error| self.invalid(error))?;
        // The parser's own report quotes the line, to which a user may have added a password.
        toml::from_str(&text).map_err(|error: toml::de::Error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            self.invalid(format!("line {}: {}", before.matches('\n').count() + 1, error.message()))
        })
    }

    /// The context with this name, or else the current one.
    pub(super) fn context(&self, name: Option<&str>) -> Result<Option<Context>> {
        let contexts = self.read()?;
        let Some(name) = name.or(contexts.current.as_deref()) else { return Ok(None) };
        let entry = contexts.get(name)?;
        let servers = values::servers(&entry.server)
            .map_err(|error| self.invalid(format!("context {name}: {}", error.message)))?;
        let credentials = entry.credentials.as_deref().map(|path| self.resolve(path)).transpose()?;
        let registry = entry.registry.as_ref().map(|registry| self.registry(registry)).transpose()?;
        Ok(Some(Context { name: name.to_owned(), servers, credentials, registry }))
    }

    fn registry(&self, entry: &RegistryEntry) -> Result<RegistrySettings> {
        let resolve = |path: &Option<PathBuf>| path.as_deref().map(|path| self.resolve(path)).transpose();
        Ok(RegistrySettings {
            url: entry.url.parse().expect("it was checked when the file was read"),
            ca: resolve(&entry.ca)?,
            user: entry.user.clone(),
            password_file: resolve(&entry.password_file)?,
        })
    }

    /// A path that was written by hand may start with `~`, or be relative to the file.
    fn resolve(&self, path: &Path) -> Result<PathBuf> {
        let path =
            flumen_config::units::path(&path.to_string_lossy()).map_err(|error| self.invalid(error))?;
        Ok(self.directory.join(path))
    }

    /// Changes the file atomically, and returns its new contents.
    pub(super) fn update(&self, change: impl FnOnce(&mut Contexts) -> Result<()>) -> Result<Contexts> {
        folder::create_directory(&self.directory)?;
        // Concurrent commands must not lose each other's changes. NFS cannot lock a directory, which is no
        // reason to refuse the change.
        let _lock = File::open(&self.directory).and_then(|directory| directory.lock().map(|()| directory));
        let mut contexts = self.read()?;
        change(&mut contexts)?;
        let text = toml::to_string(&contexts).map_err(|error| {
            Error::new(Code::InvalidRequest, format!("failed to save the context: {error}; use another path"))
        })?;
        self.write(format!("{FIRST_LINE}{text}"))?;
        Ok(contexts)
    }

    /// Follows a symbolic link, such as one into a repository of dotfiles.
    fn write(&self, text: String) -> Result<()> {
        let target = self.path().canonicalize().ok();
        let existing = target.as_ref().and_then(|path| path.parent().zip(path.file_name()?.to_str()));
        let (directory, name) = existing.unwrap_or((&self.directory, FILE_NAME));
        folder::replace(directory, &[(name, text)])
    }

    fn invalid(&self, cause: impl Display) -> Error {
        let message =
            format!("failed to read {}: {cause}; correct or delete the file", self.path().display());
        Error::new(Code::InvalidSetting, message)
    }
}
