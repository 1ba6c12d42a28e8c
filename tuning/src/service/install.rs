//! The installation of the drop-in, and its comparison with the installed files.

use super::drop_in::{DropIn, HEADER, ServiceNeeds};
use super::mounts::ExpectedMounts;
use super::unit_files::{LOCAL_UNITS, UnitFile, UnitFiles, setting, words};
use crate::check::cpu::{CPUS, parse_list};
use crate::root::Root;
use flumen_model::node::shell::shell_word;
use serde::Serialize;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const FILE_NAME: &str = "50-flumen.conf";
/// With these settings, systemd stops the node when one path fails.
const STRICT_KEYS: [&str; 2] = ["RequiresMountsFor", "ReadWritePaths"];
/// The start of the paths of the unit's state directory and default data directory, which its user owns.
const USER_DIRECTORIES: &str = "/var/lib/flumen";
const INSTALL: &str = "Run `sudo flumen service install`, and restart the node.";

/// The result of [`install`].
#[derive(Debug, Default, Serialize)]
pub struct Installation {
    /// The files that were created or changed.
    pub changed: Vec<PathBuf>,
    /// What is left for the operator to do.
    pub warnings: Vec<String>,
}

/// A fault in the unit's files.
pub(crate) struct Problem {
    pub(crate) description: String,
    pub(crate) remedy: String,
}

/// Writes the drop-ins. The operator's own drop-ins stay as they are, and their faults become warnings.
///
/// # Errors
/// The configuration has an unsuitable path, or a file cannot be written.
pub fn install(root: &Root, needs: &ServiceNeeds) -> io::Result<Installation> {
    let drop_in =
        DropIn::of(root, needs).map_err(|cause| io::Error::new(io::ErrorKind::InvalidInput, cause))?;
    let files = UnitFiles::read(root);
    let path_for = |unit: &str| Path::new(LOCAL_UNITS).join(format!("{unit}.service.d/{FILE_NAME}"));
    let own = generated(&files).map_or_else(|| path_for("flumen"), |file| file.path.clone());
    let texts = [(own, drop_in.text()), (path_for("flumen-tune"), drop_in.tuner_text())];
    let mut installation = Installation::default();
    for (path, text) in texts {
        if root.text(&path).as_deref() != Some(text.trim()) {
            let failed = |error: io::Error| {
                io::Error::new(error.kind(), format!("failed to write {}: {error}", path.display()))
            };
            write_durably(&root.path(&path), &text).map_err(failed)?;
            installation.changed.push(path);
        }
    }
    let left = problems(root, &UnitFiles::read(root), needs).into_iter();
    installation.warnings.extend(left.map(|problem| format!("{}. {}", problem.description, problem.remedy)));
    Ok(installation)
}

/// The faults of the installed files, the worst first.
pub(crate) fn problems(root: &Root, files: &UnitFiles, needs: &ServiceNeeds) -> Vec<Problem> {
    let drop_in = match DropIn::of(root, needs) {
        Ok(drop_in) => drop_in,
        Err(description) => {
            return vec![Problem { description, remedy: "Correct the configuration.".to_owned() }];
        }
    };
    let mounts = ExpectedMounts::read(root);
    let mut problems = Vec::new();
    let mut add =
        |description, remedy: &str| problems.push(Problem { description, remedy: remedy.to_owned() });
    for file in files.unit.iter().chain(&files.drop_ins) {
        let mut paths = file.values("EnvironmentFile").into_iter();
        if paths.any(|path| path.trim_start_matches('-').starts_with(USER_DIRECTORIES)) {
            add(
                format!("EnvironmentFile= in {} lets the service's user become root", file.path.display()),
                "Delete that line, and run `systemctl daemon-reload`.",
            );
        }
    }
    let online = root.text(format!("{CPUS}/online")).and_then(|list| parse_list(&list));
    let is_offline =
        |cpu: &&usize| online.as_ref().is_some_and(|all| !all.iter().any(|one| usize::from(*one) == **cpu));
    if let Some(cpu) = needs.cores.iter().find(is_offline) {
        add(format!("`cores` contains CPU {cpu}, which is not online"), "Correct `cores`.");
    }
    match generated(files) {
        None if !drop_in.is_empty() => add("the drop-in is missing".to_owned(), INSTALL),
        Some(file) if settings(&file.text) != settings(&drop_in.text()) => {
            add(
                format!("{} is stale: the configuration or the mounts have changed", file.path.display()),
                INSTALL,
            );
        }
        _ => {}
    }
    for key in ["CPUAffinity", "AllowedCPUs"] {
        let allowed = files.cpus(key, true);
        if let Some(cpu) = needs.cores.iter().find(|cpu| !allowed.is_empty() && !allowed.contains(cpu)) {
            add(
                format!("{key}= of the unit leaves out CPU {cpu} of `cores`"),
                "Add it in the file that `systemctl cat flumen` shows, or correct `cores`.",
            );
        }
    }
    for point in needs.folders.iter().filter_map(|folder| mounts.missing(folder)) {
        add(
            format!("the drive of a tiering folder is not mounted at {}", point.display()),
            &format!("As root: mount {}", shell_word(&point)),
        );
    }
    for (file, key) in handwritten(files).flat_map(|file| STRICT_KEYS.map(|key| (file, key))) {
        let paths = file.values(key).into_iter().flat_map(|value| words(&value));
        for path in paths.filter(|path| !path.starts_with('-')) {
            add(
                format!("{key}={path} in {} stops the node when that path is missing", file.path.display()),
                "Delete it there, and run `sudo flumen service install`, which covers `data` and `tiering.folders`. \
                 Keep another path only if the node cannot run without it.",
            );
        }
    }
    if let Some(unit) = files.unit.as_ref().filter(|unit| !unit.values(STRICT_KEYS[0]).is_empty()) {
        add(
            format!("{} never retries a late mount", unit.path.display()),
            "Replace it with the unit of this release.",
        );
    }
    problems
}

fn generated(files: &UnitFiles) -> Option<&UnitFile> {
    files.drop_ins.iter().find(|file| file.text.starts_with(HEADER))
}

fn handwritten(files: &UnitFiles) -> impl Iterator<Item = &UnitFile> {
    files.drop_ins.iter().filter(|file| !file.text.starts_with(HEADER))
}

fn settings(text: &str) -> Vec<(&str, &str)> {
    text.lines().filter_map(setting).collect()
}

/// The node's user must be able to read the file, whatever the umask.
fn write_durably(path: &Path, text: &str) -> io::Result<()> {
    let directory = path.parent().expect("a drop-in is in a directory");
    fs::create_dir_all(directory)?;
    fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    let partial = path.with_extension("partial");
    let mut file = File::create(&partial)?;
    file.set_permissions(Permissions::from_mode(0o644))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&partial, path)?;
    File::open(directory)?.sync_all()
}
