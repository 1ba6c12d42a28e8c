//! The reload of the configuration file at SIGHUP.

use super::RunningNode;
use flumen_cli::args::node::ConfigArgs;
use flumen_config::{Config, LoadedConfig};

/// Gives the node the live settings of its file and flags. `started` is their result at startup.
pub(super) fn reload(node: &RunningNode, args: &ConfigArgs, started: &Config) {
    // A pipe would be empty now, or block the thread that feeds the watchdog.
    let Some(file) = args.config.as_deref().filter(|file| file.is_file() || !file.exists()) else {
        return tracing::info!("SIGHUP has no configuration file to reload; use `flumen config set`");
    };
    let new = match LoadedConfig::read(Some(file), &args.overrides()) {
        Ok(loaded) => loaded.config,
        Err(error) => {
            return tracing::error!(%error, "failed to reload the configuration; nothing was changed");
        }
    };
    let mut settings = node.initial_settings.clone();
    let ignored = started.reload(&new, &mut settings);
    node.handle.configure(settings);
    tracing::info!(
        file = %file.display(),
        "reloaded the configuration; flags and `flumen config set` override it"
    );
    if !ignored.is_empty() {
        tracing::warn!(keys = ignored.join(", "), "these changed settings apply only after a restart");
    }
}
