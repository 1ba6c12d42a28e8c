//! Arguments of `flumen context`.

use super::registry::RegistryArgs;
use clap::Subcommand;

const NAME_BYTES_MAX: usize = 64;

/// `flumen context …`
#[derive(Subcommand, Clone, Debug)]
#[command(after_help = "\
A subcommand uses the context of --context, $FLUMEN_CONTEXT or `flumen context use`, in that order. Flags and
variables override it: if they name a server, directly or in their credentials, no part of the context is
used. Contexts are stored in flumen/contexts.toml under $XDG_CONFIG_HOME or ~/.config.

Examples:
  flumen context add prod --server node1,node2,node3 --credentials security/admin
  flumen --context prod topic list
  flumen context use prod")]
pub enum ContextCommand {
    /// Save --server, the path of --credentials and a schema registry under a name.
    #[command(alias = "create")]
    Add {
        /// The context.
        #[arg(value_parser = valid_name)]
        name: String,
        /// Replace the context if it exists.
        #[arg(long)]
        replace: bool,
        /// The registry for `flumen consume --decode`.
        #[command(flatten)]
        registry: RegistryArgs,
    },
    /// Make a context the default for later commands.
    #[command(alias = "select")]
    Use {
        /// The context.
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Use no context by default.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the contexts, and mark the default.
    #[command(alias = "ls")]
    List,
    /// Delete a context. Its credential files are kept.
    #[command(alias = "rm")]
    Delete {
        /// The context.
        name: String,
    },
}

fn valid_name(text: &str) -> Result<String, String> {
    let is_valid = text.len() <= NAME_BYTES_MAX
        && text.starts_with(char::is_alphanumeric)
        && text.chars().all(|char| char.is_alphanumeric() || "._-".contains(char));
    if is_valid {
        return Ok(text.to_owned());
    }
    Err(format!(
        "must be up to {NAME_BYTES_MAX} bytes of letters, digits, '.', '_' and '-', and start with a letter \
         or digit"
    ))
}
