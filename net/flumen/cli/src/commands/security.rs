//! `flumen security`: the files of a secured cluster, and its security mode.

mod cert;
pub(crate) mod client_files;
pub(crate) mod folder;
mod init;
mod mode;
pub(crate) mod names;
mod node_files;
mod report;
mod rotation;

use crate::args::security::SecurityCommand;
use crate::print::OutputFormat;
use flumen_client::Servers;
use flumen_model::{Result, UnixMillis};

/// `servers` is called only by the subcommands that connect to a node.
pub(crate) fn run(
    command: &SecurityCommand,
    servers: impl FnOnce() -> Result<Servers>,
    output: OutputFormat,
) -> Result<()> {
    let now = UnixMillis(jiff::Timestamp::now().as_millisecond());
    match command {
        SecurityCommand::Init(args) => init::run(args, now, output),
        SecurityCommand::Cert(args) => cert::run(args, now, output),
        SecurityCommand::RotateCa(args) => rotation::ca::run(args, now).map(|report| report.print(output)),
        SecurityCommand::RotateSecret(args) => rotation::secret::run(args).map(|report| report.print(output)),
        SecurityCommand::Mode(command) => mode::run(*command, &servers()?, output),
    }
}
