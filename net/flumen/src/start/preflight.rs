//! Checks of the data directory and the listen addresses before any core starts. Errors say what to allow,
//! including in a systemd unit.

use flumen_config::{Config, comma_warning};
use flumen_model::{Code, Error, Result};
use flumen_node::{DataPaths, DriveRecords, code_of};
use flumen_tuning::Root;
use flumen_tuning::service::ExpectedMounts;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The file that the unit writes to its state directory after the node's first start.
const STARTED_MARKER: &str = "environment";

/// The marker of an earlier start under systemd, which implies `require_existing`. The service's user can write it,
/// so only its existence counts.
pub(super) fn started_marker() -> Option<PathBuf> {
    let directories = std::env::var_os("STATE_DIRECTORY")?;
    std::env::split_paths(&directories)
        .map(|directory| directory.join(STARTED_MARKER))
        .find(|path| path.exists())
}

/// Refuses to put data on the system disk in place of a drive that is not mounted. systemd retries this error.
pub(crate) fn require_mounts(config: &Config) -> Result<()> {
    let records = drive_records(&config.data);
    let has_node = config.data.join("shard-00").exists();
    for (index, directory) in config.data.all().iter().enumerate() {
        // By hand, a node starts wherever its files are.
        if records.state(index).has_failed || !(is_service() || is_empty(directory)) {
            continue;
        }
        let remedy = match index > 0 && has_node {
            true => {
                "check that its disk is mounted. If the drive is lost, run `flumen drive fail` to start without it"
            }
            false => {
                "check that its disk is mounted. If that drive is no longer meant to be there, see \"Drives \
                under systemd\" in docs/reference/hardware.md"
            }
        };
        require_mount(directory, remedy)?;
    }
    Ok(())
}

/// Fails if /etc/fstab, a mount unit or the unit's drop-in expects a drive above a directory, and none is mounted.
pub(crate) fn require_mount(directory: &Path, remedy: &str) -> Result<()> {
    let Some(point) = ExpectedMounts::read(&Root::system()).missing(directory) else { return Ok(()) };
    let (directory, point) = (directory.display(), point.display());
    Err(Error::new(
        Code::NotReady,
        format!("{directory} belongs on the drive at {point}, which is not mounted; {remedy}"),
    ))
}

fn drive_records(first: &Path) -> DriveRecords {
    let entries = fs::read_dir(first).into_iter().flatten();
    DriveRecords(entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect())
}

/// Checks the data directories after the first, and returns warnings on commas and shared filesystems. The
/// node detects a missing mount by itself, so a directory that is missing or empty is left to it.
pub(crate) fn prepare_other_drives(config: &Config) -> Result<Vec<String>> {
    let all = config.data.all();
    let mut warnings = Vec::from_iter(all.iter().filter_map(|path| comma_warning(path)));
    DataPaths::new(all.iter().map(|path| path.canonicalize().unwrap_or(path.clone())).collect())?;
    let device = |path: &Path| {
        std::path::absolute(path).ok()?.ancestors().find_map(|dir| Some(dir.metadata().ok()?.dev()))
    };
    let records = drive_records(&config.data);
    for (index, path) in all.iter().enumerate().skip(1).filter(|(index, _)| !records.state(*index).has_failed)
    {
        if !is_empty(path) {
            prepare_data_directory(config, path, true).map_err(|error| {
                let other_causes = "If its drive is mounted read-only, mount it for writing, or start without it \
                    after `flumen drive fail DIR --config FILE`";
                Error::new(error.code, format!("{}. {other_causes}", error.message))
            })?;
        } else if config.security.is_some() {
            // The node would create it readable for all users. It reports a failure itself.
            let _ = create_directory(path, true);
        }
        warnings.extend(all[..index].iter().find(|other| device(other) == device(path)).map(|other| {
            format!(
                "{} and {} are on the same filesystem, but each is treated as a drive; check the mounts",
                other.display(),
                path.display()
            )
        }));
    }
    Ok(warnings)
}

/// Creates a data directory if allowed, and checks that it is writable.
pub(super) fn prepare_data_directory(config: &Config, data: &Path, must_exist: bool) -> Result<()> {
    if fs::symlink_metadata(data).is_ok() && !data.exists() {
        let message = format!(
            "{} is a symbolic link to a path that does not exist; check that its disk is mounted",
            data.display()
        );
        return Err(Error::new(Code::NotReady, message));
    }
    if !must_exist {
        create_directory(data, config.security.is_some())
            .map_err(|error| refused("failed to create", data, &error))?;
    } else if is_empty(data) {
        let message = format!(
            "{} is empty or missing, and require_existing is set; check that its disk is mounted, or {} to format it",
            data.display(),
            started_marker()
                .map_or("clear the setting".to_owned(), |marker| format!("delete {}", marker.display()))
        );
        return Err(Error::new(Code::NotReady, message));
    }
    let is_public = || fs::metadata(data).is_ok_and(|metadata| metadata.permissions().mode() & 0o001 != 0);
    if config.security.is_some() && is_public() {
        tracing::warn!(data = %data.display(),
            "the data directory holds password verifiers and is open to all users of this machine; run chmod \
             o-rwx on it");
    }
    let probe = data.join(format!(".flumen-probe-{}", std::process::id()));
    match fs::File::create(&probe).and_then(|_| fs::remove_file(&probe)) {
        // A full disk is not an error here: a running node can free space.
        Err(error) if code_of(&error) == Code::LimitReached => {
            Err(refused("failed to write to", data, &error))
        }
        _ => Ok(()),
    }
}

/// Creates a directory for a node or a backup, unless it exists. One that will hold password verifiers is
/// private.
pub(crate) fn create_directory(path: &Path, is_private: bool) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::DirBuilder::new().recursive(true).mode(if is_private { 0o700 } else { 0o777 }).create(path)
}

/// Whether the directory is empty or missing, as it is when a mount is missing. It must not be written to:
/// the write could fail, and would prove nothing.
fn is_empty(data: &Path) -> bool {
    match fs::read_dir(data) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

fn refused(doing: &str, data: &Path, error: &io::Error) -> Error {
    let code = match error.kind() {
        ErrorKind::AlreadyExists | ErrorKind::NotADirectory => Code::InvalidSetting,
        _ => code_of(error),
    };
    let data = data.display();
    let hint = if code == Code::LimitReached && is_service() {
        "; the unit's user must own it, and the unit must allow it: run `sudo flumen service install`, and follow \
         its warnings"
    } else {
        ""
    };
    Error::new(code, format!("{doing} {data}: {error}{hint}"))
}

/// Whether systemd runs this process.
fn is_service() -> bool {
    ["INVOCATION_ID", "NOTIFY_SOCKET"].into_iter().any(|name| std::env::var_os(name).is_some())
}

/// Rejects an address that is configured twice, which no retry would fix. With `broker_per_core`, each core
/// has its own port.
pub(super) fn check_addresses(config: &Config, cores: usize) -> Result<()> {
    let brokers = if config.broker_per_core { cores as u16 } else { 1 };
    let kafka = config.kafka.iter().filter(|first| first.port() != 0).flat_map(|first| {
        (0..brokers).map(move |broker| SocketAddr::new(first.ip(), first.port().saturating_add(broker)))
    });
    let all = [config.native].into_iter().chain(kafka).chain(config.http).chain(config.peer);
    let mut taken: Vec<SocketAddr> = Vec::new();
    for address in all.filter(|address| address.port() != 0) {
        if taken.iter().any(|other| is_same_port(*other, address)) {
            let message = format!(
                "{address} is configured twice; native, kafka, http and peer each need their own port"
            );
            return Err(Error::new(Code::InvalidSetting, message));
        }
        taken.push(address);
    }
    Ok(())
}

/// Whether two addresses conflict. 0.0.0.0 binds the port on every interface.
fn is_same_port(one: SocketAddr, other: SocketAddr) -> bool {
    let is_any = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && one.is_ipv4() == other.is_ipv4() && (one.ip() == other.ip() || is_any)
}
