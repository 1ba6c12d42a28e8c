//! The arguments of `flumen service`.

use clap::{Args, Subcommand};
use std::path::PathBuf;

/// The subcommands of `flumen service`.
#[derive(Subcommand, Clone, Debug)]
pub enum ServiceCommand {
    /// Print the drop-in that flumen.service needs for the node's drives, folders and CPUs.
    #[command(after_help = "\
Examples:
  sudo flumen service print")]
    Print(ServiceArgs),
    /// Install that drop-in, and create the data directories for the service's user. Needs root.
    #[command(after_help = "\
Mount the drives first, because the drop-in records their mount points. Run it again after you change `data`, `cores`,
`tiering.folders` or a mount. It changes no other drop-in, and restarts nothing.

Examples:
  sudo flumen service install")]
    Install(ServiceArgs),
    /// The unit's step before each start: give the data directories to the service's user.
    #[command(hide = true)]
    Prepare(ServiceArgs),
    /// The unit's reload: signal a node, and fail if its configuration file is invalid.
    #[command(hide = true)]
    Reload {
        /// The node's process id.
        #[arg(value_name = "PID", value_parser = clap::value_parser!(i32).range(1..))]
        process: i32,
    },
}

/// The configuration of the service.
#[derive(Args, Clone, Debug)]
pub struct ServiceArgs {
    /// The node's configuration file.
    #[arg(long, value_name = "FILE", default_value = flumen_config::SERVICE_CONFIG)]
    pub config: PathBuf,
}
