//! The arguments of `flumen drive`.

use super::node::ConfigArgs;
use super::values::existing_path;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Subcommand, Clone, Debug)]
pub enum DriveCommand {
    /// Format an empty drive in place of a lost one. After the next start, the node copies only that drive's
    /// replicas.
    #[command(after_help = "\
Takes the configuration of `flumen start`. The node must be stopped. The controller accepts the new drive once
the other replicas are complete. Until then, `flumen drive retry` returns to the old one.

Examples:
  flumen drive replace /mnt/nvme1/flumen --config /etc/flumen/flumen.toml
  flumen drive replace /mnt/nvme1/flumen --data /mnt/nvme0/flumen --data /mnt/nvme1/flumen")]
    Replace {
        #[command(flatten)]
        drive: DriveArgs,
        /// Proceed although the old drive may have the only copy of some records. Partitions with one replica
        /// start empty.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Use a drive again with its data: after a repair, or in place of a replacement that the controller has
    /// not accepted.
    Retry(DriveArgs),
    /// Let the node start without a drive that is gone. It deletes nothing, and `flumen drive retry` undoes
    /// it.
    Fail(DriveArgs),
}

#[derive(Args, Clone, Debug)]
pub struct DriveArgs {
    /// The drive's data directory, as the configuration lists it.
    #[arg(value_name = "DIR", value_parser = existing_path())]
    pub directory: PathBuf,
    #[command(flatten)]
    pub config: ConfigArgs,
}
