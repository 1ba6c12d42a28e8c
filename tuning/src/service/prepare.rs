//! The creation of the data directories for the service's user. `StateDirectory=` would do that, but it also
//! requires the directory's mount.

use super::drop_in::{DEFAULT_DATA, ServiceNeeds, drives_of};
use super::mounts::ExpectedMounts;
use super::root_paths::is_named_by_root;
use super::unit_files::UnitFiles;
use crate::root::Root;
use flumen_model::node::shell::shell_word;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Gives the service its data directories, and returns a sentence for each step that it took or that failed.
/// `is_start` says that systemd is about to start the node, and that no operator is watching.
pub fn prepare(needs: &ServiceNeeds, is_start: bool) -> Vec<String> {
    let root = Root::system();
    let mounts = ExpectedMounts::read(&root);
    let user = UnitFiles::read(&root).user();
    let mut log = Vec::new();
    let default = Path::new(DEFAULT_DATA);
    let others = needs.data.iter().map(AsRef::as_ref).filter(|directory| *directory != default);
    for directory in others.chain([default]).filter(|directory| mounts.missing(directory).is_none()) {
        // A missing directory outside any known drive may still mean a missing mount.
        let may_create = !is_start || directory == default || !drives_of(&mounts, directory).is_empty();
        match hand_over(directory, &user, may_create) {
            Ok(false) => {}
            Ok(true) => log.push(format!("gave {} to the user {user}", directory.display())),
            Err(error) => {
                log.push(format!("failed to give {} to the user {user}: {error}", directory.display()))
            }
        }
    }
    for path in needs.data.iter().chain(&needs.folders).chain(&needs.readable) {
        if let Some(parent) = closed_parent(&mounts.resolve(path), &user) {
            log.push(format!(
                "warning: the user {user} may not enter {}, which holds {}; move that, or run `chmod o+x {}`",
                parent.display(),
                path.display(),
                shell_word(&parent)
            ));
        }
    }
    log
}

/// Creates a data directory if that is allowed, and makes `user` its owner. Returns whether it changed anything.
fn hand_over(directory: &Path, user: &str, may_create: bool) -> io::Result<bool> {
    if !directory.is_absolute() {
        return Ok(false);
    }
    let (Some(&owner), Some(&group)) = (ids_of(user, "-u").first(), ids_of(user, "-g").first()) else {
        return Err(io::Error::other("there is no such user"));
    };
    let is_new =
        may_create && fs::symlink_metadata(directory).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    if !is_named_by_root(directory) {
        // Root must not act on this path, but the user may, after `chown` of the mount point for example.
        let mut mkdir = Command::new("mkdir");
        mkdir.args(["-p", "-m", "700", "--"]).arg(directory).uid(owner).gid(group);
        let is_of_others =
            directory.metadata().is_ok_and(|found| found.uid() != owner && found.gid() != group);
        if is_of_others || (is_new && run(&mut mkdir).is_err()) {
            let shown = shell_word(directory);
            return Err(io::Error::other(format!(
                "a user other than root can change one of its parents; check the path, and run `mkdir -p {shown} && chown -R {user}: {shown}`"
            )));
        }
        return Ok(is_new);
    }
    if is_new {
        // The user must be able to enter new parents, whatever the umask.
        let missing = Vec::from_iter(directory.ancestors().take_while(|part| !part.exists()));
        for part in missing.into_iter().rev() {
            fs::create_dir_all(part)?;
            fs::set_permissions(part, Permissions::from_mode(0o755))?;
        }
    }
    // The node reports a directory that is missing or broken.
    let Ok(directory) = directory.canonicalize() else { return Ok(false) };
    if directory.metadata()?.uid() == owner {
        return Ok(false);
    }
    let names = Root::system().list(&directory);
    let is_nodes = |name: &String| {
        ["super.", "drive.", "shard-", "device-profile."].iter().any(|start| name.starts_with(start))
    };
    // A mistake in `data` must not give other files away.
    if !names.iter().all(|name| name == "lost+found") && !names.iter().any(is_nodes) {
        return Ok(false);
    }
    // chown does not follow links, and changes the directory itself last, so an interrupted run is repeated.
    run(Command::new("chown").args(["-R", "--", &format!("{user}:")]).arg(&directory))?;
    fs::set_permissions(&directory, Permissions::from_mode(0o700)).map(|()| true)
}

/// The outermost parent of a path that its mode closes to a user. An ACL may still open it.
fn closed_parent(path: &Path, user: &str) -> Option<PathBuf> {
    let (owner, groups) = (*ids_of(user, "-u").first().filter(|id| **id != 0)?, ids_of(user, "-G"));
    let is_closed = |parent: &&Path| {
        parent.metadata().is_ok_and(|found| {
            let bit = match () {
                () if found.uid() == owner => 0o100,
                () if groups.contains(&found.gid()) => 0o010,
                () => 0o001,
            };
            found.mode() & bit == 0
        })
    };
    path.ancestors().skip(1).filter(is_closed).last().map(Path::to_owned)
}

/// The numbers that `id` prints for a user with a flag, such as `-u`; none for an unknown user.
pub(crate) fn ids_of(user: &str, flag: &str) -> Vec<u32> {
    let output = run(Command::new("id").args([flag, "--", user])).unwrap_or_default();
    output.split_whitespace().filter_map(|number| number.parse().ok()).collect()
}

fn run(command: &mut Command) -> io::Result<String> {
    let output = command.output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}
