//! `flumen security`: the files of a secured cluster, and its security mode.

mod cert;
pub(crate) mod client_files;
mod folder;
mod init;
pub(crate) mod names;
mod node_files;

use crate::cli::security::SecurityCommand;
use crate::print::OutputFormat;
use flumen_model::{Result, UnixMillis};

pub(crate) fn run(command: &SecurityCommand, output: OutputFormat) -> Result<()> {
    let now = UnixMillis(jiff::Timestamp::now().as_millisecond());
    match command {
        SecurityCommand::Init(args) => init::run(args, now, output),
        SecurityCommand::Cert(args) => cert::run(args, now, output),
    }
}
