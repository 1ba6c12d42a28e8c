//! `flumen context`: names for the servers and credentials of clusters.

mod file;

use super::credentials;
use crate::args::context::ContextCommand;
use crate::args::registry::RegistryArgs;
use crate::args::{Cli, SERVER_VARIABLE, variable};
use crate::print::table::{Align, Table};
use crate::print::{self, OutputFormat};
pub(super) use file::Context;
use file::{Contexts, ContextsFile, Entry, RegistryEntry};
use flumen_client::Security;
use flumen_model::{Code, Error, Result};
use serde::Serialize;
use std::path::PathBuf;

pub(super) const VARIABLE: &str = "FLUMEN_CONTEXT";

/// The JSON result of every subcommand.
#[derive(Serialize)]
struct ContextList<'a> {
    file: String,
    current: Option<&'a str>,
    contexts: Vec<NamedEntry<'a>>,
}

#[derive(Serialize)]
struct NamedEntry<'a> {
    name: &'a str,
    #[serde(flatten)]
    entry: &'a Entry,
}

/// The name that the flag or the variable gives.
pub(super) fn named(cli: &Cli) -> Option<String> {
    cli.context.clone().or_else(|| Some(variable(VARIABLE)?.to_string_lossy().into_owned()))
}

/// The context that the flag, the variable or the file selects.
pub(super) fn selected(cli: &Cli) -> Result<Option<Context>> {
    let name = named(cli);
    match ContextsFile::locate() {
        Err(_) if name.is_none() => Ok(None),
        file => file?.context(name.as_deref()),
    }
}

/// `None` also if the file is unreadable.
pub(super) fn default_name() -> Option<String> {
    ContextsFile::locate().ok()?.read().ok()?.current
}

pub(super) fn run(command: &ContextCommand, cli: &Cli, output: OutputFormat) -> Result<()> {
    let file = ContextsFile::locate()?;
    let contexts = match command {
        ContextCommand::Add { name, replace, registry } => {
            let entry = entry_of_flags(cli, registry)?;
            file.update(|contexts| add(contexts, name, entry, *replace))?
        }
        ContextCommand::Use { name, .. } => file.update(|contexts| select(contexts, name.as_deref()))?,
        ContextCommand::List => file.read()?,
        ContextCommand::Delete { name } => file.update(|contexts| delete(contexts, name))?,
    };
    let list = ContextList {
        file: file.path().display().to_string(),
        current: contexts.current.as_deref(),
        contexts: contexts.contexts.iter().map(|(name, entry)| NamedEntry { name, entry }).collect(),
    };
    output.print(&list, |list| text(command, list));
    if let Some(error) = list.current.and_then(|name| contexts.get(name).err()) {
        print::note(&format!("warning: the default {}", error.message));
    }
    for name in [SERVER_VARIABLE, credentials::VARIABLE, VARIABLE] {
        if list.current.is_some() && variable(name).is_some() {
            print::note(&format!("note: {name} is set, and overrides the default context"));
        }
    }
    Ok(())
}

/// Ignores the variables, which may be left over from work on another cluster.
fn entry_of_flags(cli: &Cli, registry: &RegistryArgs) -> Result<Entry> {
    let security = cli.credentials.as_ref().map_or(Ok(Security::plaintext()), Security::from_file)?;
    let servers = cli.node.as_ref().or(security.servers()).ok_or_else(|| {
        Error::new(Code::InvalidRequest, "a context needs the address of a node; name it with --server")
    })?;
    let registry = match registry.settings()? {
        Some(settings) => Some(RegistryEntry {
            url: settings.url.to_string(),
            ca: absolute("--registry-ca", settings.ca.as_ref())?,
            user: settings.user,
            password_file: absolute("--registry-password-file", settings.password_file.as_ref())?,
        }),
        None => None,
    };
    let credentials = absolute("--credentials", cli.credentials.as_ref())?;
    Ok(Entry { server: servers.to_string(), credentials, registry })
}

fn absolute(flag: &str, path: Option<&PathBuf>) -> Result<Option<PathBuf>> {
    path.map(std::path::absolute).transpose().map_err(|error| {
        Error::new(Code::InvalidRequest, format!("failed to resolve {flag}: {error}; give an absolute path"))
    })
}

fn add(contexts: &mut Contexts, name: &str, entry: Entry, may_replace: bool) -> Result<()> {
    if contexts.contexts.contains_key(name) && !may_replace {
        let message = format!("context {name} already exists; choose another name, or add --replace");
        return Err(Error::new(Code::InvalidRequest, message));
    }
    contexts.contexts.insert(name.to_owned(), entry);
    Ok(())
}

fn select(contexts: &mut Contexts, name: Option<&str>) -> Result<()> {
    if let Some(name) = name {
        contexts.get(name)?;
    }
    contexts.current = name.map(str::to_owned);
    Ok(())
}

fn delete(contexts: &mut Contexts, name: &str) -> Result<()> {
    contexts.get(name)?;
    contexts.contexts.remove(name);
    contexts.current.take_if(|current| current.as_str() == name);
    Ok(())
}

fn text(command: &ContextCommand, list: &ContextList<'_>) -> String {
    match command {
        ContextCommand::Add { name, .. } => {
            format!("saved context {name}; select it with --context {name} or `flumen context use {name}`\n")
        }
        ContextCommand::Use { name: Some(name), .. } => format!("the default context is {name}\n"),
        ContextCommand::Use { name: None, .. } => "there is no default context\n".to_owned(),
        ContextCommand::List => table(list),
        ContextCommand::Delete { name } => format!("deleted context {name}\n"),
    }
}

fn table(list: &ContextList<'_>) -> String {
    let mut table =
        Table::new(&["NAME", "DEFAULT", "SERVER", "CREDENTIALS"].map(|title| (title, Align::Left)));
    for &NamedEntry { name, entry } in &list.contexts {
        table.row([
            name.to_owned(),
            if list.current == Some(name) { "yes" } else { "no" }.to_owned(),
            entry.server.clone(),
            entry.credentials.as_ref().map_or("-".to_owned(), |path| path.display().to_string()),
        ]);
    }
    table.to_string()
}
