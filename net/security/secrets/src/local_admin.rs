//! The client credentials in a node's data directory, with which an operator on its machine is always a super
//! user.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

pub(super) const FOLDER: &str = "local-admin";

/// Replaces the folder, so that neither its permissions nor a link in it survive from before.
pub(super) fn write(folder: &Path, native: SocketAddr, token: &str) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    DirBuilder::new().mode(0o700).create(folder)?;
    let profile = format!(
        "# A super user on this node, from this machine only. The node replaces this folder at each start.\n\
         servers = \"{native}\"\ntls = false\nmechanism = \"LOCAL-TOKEN\"\ntoken_file = \"token\"\n"
    );
    for (name, text) in [("token", format!("{token}\n")), ("client.toml", profile)] {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(folder.join(name))?;
        file.write_all(text.as_bytes())?;
    }
    Ok(())
}
