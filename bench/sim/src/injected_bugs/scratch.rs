//! The copy of the sources that bugs are injected into, and its builds. All bugs share one copy and one
//! target folder. A file is written only when it changes, so that only changed crates are rebuilt.

use super::patch::{InjectedBug, Simulator};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// The cargo profile of the copy. CI builds with it too, so the artifacts of dependencies can be reused.
const PROFILE: &str = "test";

/// The subfolder of a target folder that this profile writes to.
const PROFILE_FOLDER: &str = "debug";

/// A copy of the sources.
pub struct Scratch {
    folder: PathBuf,
    /// The original contents of every file, by path relative to the root.
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Scratch {
    /// The default folder for the copy: inside the target folder, so that the next run reuses it.
    ///
    /// # Errors
    /// The current executable is not in a target folder.
    pub fn beside_builds() -> Result<PathBuf, String> {
        let binary = std::env::current_exe().ok();
        let builds = binary.as_deref().and_then(|binary| binary.ancestors().nth(2));
        Ok(builds.ok_or("pass --scratch to choose a build folder")?.join("injected-bugs"))
    }

    /// Copies the sources at `root` into `folder`. Files that are already up to date are not touched.
    ///
    /// # Errors
    /// Filesystem errors.
    pub fn new(root: &Path, folder: &Path) -> Result<Scratch, String> {
        let mut files = BTreeMap::new();
        read_all(root, Path::new(""), &mut files)?;
        let folder = std::path::absolute(folder).map_err(|error| failed(folder, &error))?;
        let scratch = Scratch { folder, files };
        let mut there = BTreeMap::new();
        if scratch.tree().exists() {
            read_all(&scratch.tree(), Path::new(""), &mut there)?;
        }
        for gone in there.keys().filter(|path| !scratch.files.contains_key(*path)) {
            let path = scratch.tree().join(gone);
            fs::remove_file(&path).map_err(|error| failed(&path, &error))?;
        }
        scratch.inject(&[])?;
        scratch.take_artifacts()?;
        Ok(scratch)
    }

    /// Copies the artifacts of external crates from the current executable's folder. They are most of
    /// a build.
    fn take_artifacts(&self) -> Result<(), String> {
        let binary = std::env::current_exe().ok();
        let from = binary.as_deref().and_then(Path::parent).filter(|folder| folder.ends_with(PROFILE_FOLDER));
        let to = self.target().join(PROFILE_FOLDER);
        let Some(from) = from.filter(|_| !to.exists()) else { return Ok(()) };
        // Cargo keeps each package's artifacts in a folder with its name.
        let (from, to) = (from.join("build"), to.join("build"));
        fs::create_dir_all(&to).map_err(|error| failed(&to, &error))?;
        let there = fs::read_dir(&from).map_err(|error| failed(&from, &error))?;
        let theirs = there.flatten().filter(|entry| !entry.file_name().to_string_lossy().contains("flumen"));
        // Preserve modification times, which cargo relies on.
        let copied = Command::new("cp")
            .args(["-a", "--reflink=auto", "-t"])
            .arg(&to)
            .args(theirs.map(|entry| entry.path()))
            .status();
        if !copied.is_ok_and(|status| status.success()) {
            return Err(format!("failed to copy {} to {}", from.display(), to.display()));
        }
        Ok(())
    }

    fn tree(&self) -> PathBuf {
        self.folder.join("tree")
    }

    /// The folder of the copy and its builds.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The original text of a file.
    pub fn text(&self, path: &Path) -> Option<&str> {
        str::from_utf8(self.files.get(path)?).ok()
    }

    /// All text files, with their original contents.
    pub fn texts(&self) -> impl Iterator<Item = (&Path, &str)> {
        self.files.keys().filter_map(|path| Some((path.as_path(), self.text(path)?)))
    }

    /// The files that these bugs change, with all of them applied.
    ///
    /// # Errors
    /// A patch does not apply, alone or after the others.
    fn changed(&self, bugs: &[&InjectedBug]) -> Result<BTreeMap<PathBuf, String>, String> {
        let mut changed: BTreeMap<PathBuf, String> = BTreeMap::new();
        for bug in bugs {
            let more = bug.apply(|path| match changed.get(path) {
                Some(text) => Some(text.clone()),
                None => self.text(path).map(str::to_string),
            })?;
            changed.extend(more);
        }
        Ok(changed)
    }

    /// Splits the bugs into groups whose patches apply together, so that many can be checked at once. Also
    /// returns the errors of patches that do not apply.
    pub fn groups<'f>(&self, bugs: &'f [InjectedBug]) -> (Vec<Vec<&'f InjectedBug>>, Vec<String>) {
        let mut groups: Vec<Vec<&InjectedBug>> = Vec::new();
        let mut not_applicable = Vec::new();
        for bug in bugs {
            if let Err(error) = self.changed(&[bug]) {
                not_applicable.push(error);
                continue;
            }
            let fits =
                |group: &&mut Vec<&InjectedBug>| self.changed(&[group.as_slice(), &[bug]].concat()).is_ok();
            match groups.iter_mut().find(fits) {
                Some(group) => group.push(bug),
                None => groups.push(vec![bug]),
            }
        }
        (groups, not_applicable)
    }

    /// Resets the copy to the sources with these bugs applied.
    ///
    /// # Errors
    /// A patch does not apply, or a file cannot be written.
    pub fn inject(&self, bugs: &[&InjectedBug]) -> Result<(), String> {
        self.write(&self.changed(bugs)?)
    }

    /// Resets the copy to the sources, except for these files.
    ///
    /// # Errors
    /// Filesystem errors.
    pub fn write(&self, changed: &BTreeMap<PathBuf, String>) -> Result<(), String> {
        for (path, bytes) in &self.files {
            let wanted = changed.get(path).map_or(bytes.as_slice(), |text| text.as_bytes());
            write_if_other(&self.tree().join(path), wanted)?;
        }
        Ok(())
    }

    /// Type-checks the copy.
    ///
    /// # Errors
    /// Compiler errors and warnings.
    pub fn check(&self) -> Result<(), String> {
        let output = self.cargo("check", Simulator::Sim)?;
        let output = String::from_utf8_lossy(&output.stderr);
        if output.contains("warning:") { Err(diagnostics(&output)) } else { Ok(()) }
    }

    /// Builds a simulator from the copy and keeps the binary under `name`.
    ///
    /// # Errors
    /// Compiler or filesystem errors.
    pub fn build(&self, run: Simulator, name: &str) -> Result<PathBuf, String> {
        self.cargo("build", run)?;
        let built = self.target().join(PROFILE_FOLDER).join(run.binary());
        let kept = self.folder.join(format!("{name}-{}", run.name()));
        // A running binary cannot be overwritten, but it can be unlinked.
        let _ = fs::remove_file(&kept);
        fs::copy(&built, &kept).map_err(|error| failed(&built, &error))?;
        Ok(kept)
    }

    fn target(&self) -> PathBuf {
        self.folder.join("target")
    }

    /// A cargo command that runs in the copy.
    pub fn command(&self, what: &str) -> Command {
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let mut command = Command::new(cargo);
        command.current_dir(self.tree()).env("CARGO_INCREMENTAL", "1");
        command.args([what, "--quiet", "--profile", PROFILE, "--target-dir"]).arg(self.target());
        command
    }

    fn cargo(&self, what: &str, run: Simulator) -> Result<Output, String> {
        let mut command = self.command(what);
        command.args(run.target());
        let output = command.output().map_err(|error| format!("failed to start cargo: {error}"))?;
        match output.status.success() {
            true => Ok(output),
            false => Err(diagnostics(&String::from_utf8_lossy(&output.stderr))),
        }
    }
}

fn failed(path: &Path, error: &std::io::Error) -> String {
    format!("{}: {error}", path.display())
}

/// Reads every file below a folder, except build output and version control data.
fn read_all(root: &Path, below: &Path, files: &mut BTreeMap<PathBuf, Vec<u8>>) -> Result<(), String> {
    let folder = root.join(below);
    for entry in fs::read_dir(&folder).map_err(|error| failed(&folder, &error))? {
        let entry = entry.map_err(|error| failed(&folder, &error))?;
        let name = entry.file_name();
        if name == "target" || name == ".git" {
            continue;
        }
        let path = below.join(name);
        let kind = entry.file_type().map_err(|error| failed(&folder, &error))?;
        if kind.is_dir() {
            read_all(root, &path, files)?;
        } else if kind.is_file() {
            let bytes = fs::read(root.join(&path)).map_err(|error| failed(&path, &error))?;
            files.insert(path, bytes);
        }
    }
    Ok(())
}

fn write_if_other(path: &Path, wanted: &[u8]) -> Result<(), String> {
    if fs::read(path).is_ok_and(|there| there == wanted) {
        return Ok(());
    }
    let folder = path.parent().unwrap_or(path);
    fs::create_dir_all(folder).map_err(|error| failed(folder, &error))?;
    fs::write(path, wanted).map_err(|error| failed(path, &error))
}

/// The first lines of the compiler's diagnostics.
fn diagnostics(stderr: &str) -> String {
    let is_one = |line: &&str| line.starts_with("error") || line.starts_with("warning");
    stderr.lines().skip_while(|line| !is_one(line)).take(12).collect::<Vec<_>>().join("\n")
}
