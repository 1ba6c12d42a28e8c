//! The flags that name a schema registry, for `flumen consume --decode` and `flumen context add`.

use super::values::existing_path;
use clap::{Args, ValueEnum};
use flumen_config::schema_registry::RegistrySettings;
use flumen_model::{Code, Error, Result};
use flumen_schemas::Part;
use std::path::PathBuf;

/// The parts of a record to decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DecodedParts {
    /// Keys and values.
    Both,
    /// Only keys.
    Key,
    /// Only values.
    Value,
}

impl DecodedParts {
    /// Whether a part is decoded.
    pub fn includes(self, part: Part) -> bool {
        !matches!((self, part), (DecodedParts::Key, Part::Value) | (DecodedParts::Value, Part::Key))
    }
}

/// A schema registry.
#[derive(Args, Clone, Debug, Default)]
pub struct RegistryArgs {
    // It is parsed later, because clap's error would repeat a password in it.
    /// The URL of the schema registry.
    #[arg(long, alias = "schema-registry", value_name = "URL")]
    pub registry: Option<String>,
    /// A PEM file with the registry's CA [default: the system's CAs].
    #[arg(long, requires = "registry", value_name = "FILE", value_parser = existing_path())]
    pub registry_ca: Option<PathBuf>,
    /// The user or API key at the registry.
    #[arg(long, requires_all = ["registry", "registry_password_file"], value_name = "NAME")]
    pub registry_user: Option<String>,
    /// A file with that user's password.
    #[arg(long, requires = "registry_user", value_name = "FILE")]
    pub registry_password_file: Option<PathBuf>,
}

impl RegistryArgs {
    /// The settings, if the flags name a registry.
    ///
    /// # Errors
    /// The URL is invalid, or a password is among the flags.
    pub fn settings(&self) -> Result<Option<RegistrySettings>> {
        let Some(url) = &self.registry else { return Ok(None) };
        let invalid = |message: String| Error::new(Code::InvalidRequest, message);
        if self.registry_user.as_ref().is_some_and(|user| user.contains(':')) {
            return Err(invalid(
                "--registry-user cannot contain a colon; put the password into its file".to_owned(),
            ));
        }
        Ok(Some(RegistrySettings {
            url: url.parse().map_err(|cause| invalid(format!("--registry {cause}")))?,
            ca: self.registry_ca.clone(),
            user: self.registry_user.clone(),
            password_file: self.registry_password_file.clone(),
        }))
    }
}
