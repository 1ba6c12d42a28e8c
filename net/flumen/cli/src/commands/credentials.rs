//! The servers and security settings with which this process connects, from flags, variables or a context.

pub use flumen_admin::credentials::{hint, is_denied, security, set};

use super::context::{self, Context};
use crate::args::{Cli, SERVER_VARIABLE, values, variable};
use crate::print;
use flumen_client::{Security, Servers};
use flumen_config::schema_registry::RegistrySettings;
use flumen_model::{Code, Error, Result};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

pub(super) const VARIABLE: &str = "FLUMEN_CREDENTIALS";

/// The server and the credentials of the worker whose command this process is.
const WORKER_SERVER_VARIABLE: &str = "FLUMEN_WORKER_SERVER";
const WORKER_CREDENTIALS_VARIABLE: &str = "FLUMEN_WORKER_CREDENTIALS";

static CONTEXT_IN_USE: OnceLock<Context> = OnceLock::new();
/// The target, if flags or variables have named its server.
static NAMED_TARGET: OnceLock<Target> = OnceLock::new();

/// The cluster that a subcommand connects to.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) servers: Servers,
    /// The settings file or folder that was read.
    pub(super) credentials: Option<PathBuf>,
}

/// Chooses the cluster, and reads the credentials for all later connections.
pub(super) fn load(cli: &Cli) -> Result<Target> {
    let mut security = read(cli)?;
    let mut target = Target { servers: cli.servers(security.servers())?, credentials: path(cli) };
    // A context's login must never reach another server, so an override leaves the contexts file unread.
    if let Some(source) = server_override(cli, &security) {
        if let Some(name) = &cli.context {
            let servers = &target.servers;
            // The user may have forgotten the variable, and a warning would come too late for a deletion.
            if [SERVER_VARIABLE, VARIABLE].contains(&source) {
                let message = format!(
                    "--context {name} conflicts with {source}, which names {servers}; unset the variable, or \
                     omit the flag"
                );
                return Err(Error::new(Code::InvalidRequest, message));
            }
            print::note(&format!("warning: --context {name} is not used, because {source} names {servers}"));
        }
        NAMED_TARGET.get_or_init(|| target.clone());
    } else if let Some(servers) = variable(WORKER_SERVER_VARIABLE).filter(|_| context::named(cli).is_none()) {
        let of_worker = |error: Error| Error::new(error.code, format!("the worker's connection: {error}"));
        target.servers = values::servers(&servers.to_string_lossy()).map_err(of_worker)?;
        if let (None, Some(path)) = (&target.credentials, variable(WORKER_CREDENTIALS_VARIABLE)) {
            security = Security::from_file(&path).map_err(of_worker)?;
            target.credentials = Some(path.into());
        }
    } else if let Some(context) = context::selected(cli)? {
        target.servers = context.servers.clone();
        if let (None, Some(path)) = (&target.credentials, context.credentials.clone()) {
            security = Security::from_file(&path)
                .map_err(|error| Error::new(error.code, format!("context {}: {error}", context.name)))?;
            target.credentials = Some(path);
        }
        CONTEXT_IN_USE.get_or_init(|| context);
    }
    set(security);
    Ok(target)
}

/// The context that this process connects to, if any.
pub(crate) fn context_in_use() -> Option<&'static str> {
    CONTEXT_IN_USE.get().map(|context| context.name.as_str())
}

/// The schema registry of the context in use, if it has one.
pub fn registry_of_context() -> Option<RegistrySettings> {
    CONTEXT_IN_USE.get()?.registry.clone()
}

/// Makes this process's cluster the default of a child, so that the user's default context cannot send the child
/// to another one.
pub fn pass_target(child: &mut Command) {
    child.envs(context_in_use().map(|name| (context::VARIABLE, name)));
    let Some(Target { servers, credentials }) = NAMED_TARGET.get() else { return };
    child.env(WORKER_SERVER_VARIABLE, servers.to_string());
    // The command may change its directory.
    match credentials.as_ref().and_then(|path| std::path::absolute(path).ok()) {
        Some(path) => child.env(WORKER_CREDENTIALS_VARIABLE, path),
        None => child.env_remove(WORKER_CREDENTIALS_VARIABLE),
    };
}

/// Warns of the inherited variables that would override a worker's flags in its commands.
pub fn warn_of_inherited_variables() {
    let Some(Target { servers, credentials }) = NAMED_TARGET.get() else { return };
    let names_other_server = |value: OsString| {
        !values::servers(&value.to_string_lossy()).is_ok_and(|other| other.to_string() == servers.to_string())
    };
    let overriding = match variable(SERVER_VARIABLE) {
        Some(value) => names_other_server(value).then_some(SERVER_VARIABLE),
        None => variable(context::VARIABLE).map(|_| context::VARIABLE),
    };
    let other_login = variable(VARIABLE).filter(|path| Some(Path::new(path)) != credentials.as_deref());
    for name in overriding.into_iter().chain(other_login.map(|_| VARIABLE)) {
        print::note(&format!(
            "warning: this worker reads from {servers}, but its commands inherit {name}, which overrides its \
             flags there; unset the variable unless you intend that"
        ));
    }
}

/// The variable or the default context that sends subcommands to another node than the local one.
pub fn redirection() -> Option<String> {
    let mut variables = [SERVER_VARIABLE, VARIABLE, context::VARIABLE].into_iter();
    let set = variables.find(|name| variable(name).is_some()).map(str::to_owned);
    set.or_else(|| Some(format!("the default context {}", context::default_name()?)))
}

/// The flag or variable that names the servers, if any does.
fn server_override(cli: &Cli, security: &Security) -> Option<&'static str> {
    if cli.node.is_some() {
        Some("--server")
    } else if variable(SERVER_VARIABLE).is_some() {
        Some(SERVER_VARIABLE)
    } else if security.servers().is_some() {
        Some(if cli.credentials.is_some() { "--credentials" } else { VARIABLE })
    } else {
        None
    }
}

/// The settings file or folder that the flag or the environment names.
pub fn path(cli: &Cli) -> Option<PathBuf> {
    cli.credentials.clone().or_else(|| variable(VARIABLE).map(PathBuf::from))
}

fn read(cli: &Cli) -> Result<Security> {
    path(cli).map_or(Ok(Security::plaintext()), Security::from_file).map_err(|error| match cli.credentials {
        Some(_) => error,
        None => Error::new(error.code, format!("{VARIABLE}: {error}")),
    })
}
