//! The names of the security files, and how a folder of them is written.

pub(super) use flumen_secrets::file_names::{
    ACCEPTED_SECRETS, ADMIN_VERIFIERS, CA, CERTIFICATE, KEY, PEER_SECRET,
};

use flumen_model::{Code, Error, Result};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

pub(super) const CA_KEY: &str = "ca-key.pem";
pub(super) const PASSWORD: &str = "password";
/// The first super user, and its folder.
pub(super) const ADMIN: &str = "admin";

/// A file's name and contents.
pub(super) type Entry = (&'static str, String);

pub(super) fn is_node_folder(folder: &Path) -> bool {
    folder.join(PEER_SECRET).exists()
}

/// Creates the folder if necessary, and replaces these files in it. All are written before the first is
/// renamed into place, so a node that reloads them never reads part of a file, and a full disk changes
/// nothing.
pub(crate) fn replace(folder: &Path, entries: &[(&str, String)]) -> Result<()> {
    create_directory(folder)?;
    // In a folder such as /tmp, another user could have created the old file in order to own the new one.
    let is_private = fs::metadata(folder).is_ok_and(|folder| folder.mode() & 0o002 == 0);
    let suffix = random_hex::<4>();
    let paths: Vec<(PathBuf, PathBuf)> = entries
        .iter()
        .map(|(name, _)| (folder.join(format!(".{name}.{suffix}")), folder.join(name)))
        .collect();
    let write_all = || {
        for ((temporary, target), entry) in paths.iter().zip(entries) {
            // The node's user must be able to read this file from its creation on.
            let model = if entry.0 == ACCEPTED_SECRETS { &folder.join(PEER_SECRET) } else { target };
            write_new(temporary, entry, fs::metadata(model).ok().filter(|_| is_private))
                .map_err(|error| failed(target, &error))?;
        }
        for (temporary, target) in &paths {
            fs::rename(temporary, target).map_err(|error| failed(target, &error))?;
        }
        sync_directory(folder)
    };
    write_all().inspect_err(|_| paths.iter().for_each(|(temporary, _)| drop(fs::remove_file(temporary))))
}

/// The text of a file.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    Ok(flumen_model::text::decode(&fs::read(path)?)?.into_owned())
}

/// The text of a file in a folder; `None` if it does not exist.
pub(super) fn read(folder: &Path, name: &str) -> Result<Option<String>> {
    let path = folder.join(name);
    match read_text(&path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::new(
            Code::InvalidRequest,
            format!("failed to read {}: {error}; check the file", path.display()),
        )),
    }
}

/// Removes those of these files that exist.
pub(super) fn remove(folder: &Path, names: &[&str]) -> Result<()> {
    for path in names.iter().map(|name| folder.join(name)).filter(|path| path.exists()) {
        fs::remove_file(&path).map_err(|error| failed(&path, &error))?;
    }
    sync_directory(folder)
}

/// Writes a file that must not exist yet.
pub(super) fn create(folder: &Path, entry: &Entry) -> Result<()> {
    let path = folder.join(entry.0);
    write_new(&path, entry, None).map_err(|error| failed(&path, &error))
}

pub(crate) fn create_directory(folder: &Path) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(|error| failed(folder, &error))
}

pub(super) fn sync_directory(folder: &Path) -> Result<()> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(|error| failed(folder, &error))
}

fn write_new(path: &Path, (name, text): &(&str, String), replaced: Option<fs::Metadata>) -> io::Result<()> {
    let mode = if [CA, CERTIFICATE].contains(name) { 0o644 } else { 0o600 };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    let mut fill = || {
        // When root renews a key, the node's user must still be able to read it.
        if let Some(old) = &replaced
            && fchown(&file, Some(old.uid()), Some(old.gid())).is_ok()
        {
            file.set_permissions(Permissions::from_mode(mode | (old.mode() & 0o040)))?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    fill().inspect_err(|_| drop(fs::remove_file(path)))
}

/// The codes select the exit codes for a missing permission and for a disk error.
fn failed(path: &Path, error: &io::Error) -> Error {
    let (code, remedy) = match error.kind() {
        io::ErrorKind::PermissionDenied => (Code::LimitReached, "check its owner and permissions"),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => (Code::DiskFull, "free some disk space"),
        _ => (Code::LogFailed, "check the path"),
    };
    Error::new(code, format!("failed to write {}: {error}; {remedy}", path.display()))
}

/// `N` secure random bytes in hexadecimal, which no settings format needs to escape.
pub(super) fn random_hex<const N: usize>() -> String {
    flumen_model::HEX.encode(&flumen_tls::random_bytes::<N>())
}
