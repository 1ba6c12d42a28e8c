//! Builds the tests with all mutants compiled in. Mutants that the compiler rejects are dropped, until the
//! rest compiles.

use super::find::{self, Mutant};
use super::switch;
use super::weave::{Woven, weave};
use crate::injected_bugs::scratch::Scratch;
use cargo_metadata::Message;
use cargo_metadata::diagnostic::{Diagnostic, DiagnosticLevel};
use std::collections::{BTreeMap, BTreeSet};
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A crate that is mutated.
struct MutatedCrate {
    package: &'static str,
    folder: &'static str,
    /// Path prefixes of the mutated files, relative to the crate.
    files: &'static [&'static str],
}

/// The code on which durability depends: the journal, recovery and the Raft driver.
const CRATES: [MutatedCrate; 2] = [
    MutatedCrate { package: "flumen-replication", folder: "replication", files: &["src/"] },
    MutatedCrate {
        package: "flumen-log",
        folder: "engine/log",
        files: &["src/journal/", "src/recovery", "src/raft_group_log.rs", "src/raft_group_state.rs"],
    },
];

/// The maximum number of builds for finding all mutants that do not compile.
const BUILDS_MAX: usize = 30;

/// A mutant and its file.
#[derive(Clone, Debug)]
pub struct Site {
    /// The file, relative to the source root.
    pub file: PathBuf,
    /// The mutation.
    pub mutant: Mutant,
    /// A description of the mutation.
    pub what: String,
    /// Whether it compiles.
    pub compiles: bool,
}

impl Site {
    /// The mutant's file, function and description. Unaffected by changes to other code.
    pub fn name(&self) -> String {
        format!("{} {}", self.file.display(), self.what)
    }
}

/// A test binary.
#[derive(Clone, Debug)]
pub struct Program {
    /// The path of the binary.
    pub path: PathBuf,
    /// The working directory that its tests expect.
    pub folder: PathBuf,
}

/// All mutants whose name starts with one of `only`, or all if that is empty. A mutant's number is its
/// 1-based index.
///
/// # Errors
/// A source file cannot be parsed.
pub fn sites(scratch: &Scratch, only: &[String]) -> Result<Vec<Site>, String> {
    let mut sites = Vec::new();
    for (path, text) in scratch.texts().filter(|(path, _)| is_in_scope(path)) {
        let mutants = find::find(text).map_err(|error| format!("{}: {error}", path.display()))?;
        sites.extend(mutants.into_iter().map(|mutant| Site {
            file: path.to_owned(),
            what: mutant.what(text),
            mutant,
            compiles: true,
        }));
    }
    let is_selected = |site: &Site| only.iter().any(|only| site.name().starts_with(only));
    sites.retain(|site| only.is_empty() || is_selected(site));
    Ok(sites)
}

fn is_in_scope(path: &Path) -> bool {
    let name = path.to_string_lossy();
    let is_test = name.contains("/tests/") || name.ends_with("tests.rs");
    let in_crate = |krate: &MutatedCrate| {
        let below = path.strip_prefix(krate.folder).ok().map(|path| path.to_string_lossy().into_owned());
        below.is_some_and(|below| krate.files.iter().any(|file| below.starts_with(file)))
    };
    name.ends_with(".rs") && !is_test && CRATES.iter().any(in_crate)
}

/// Builds the tests of all mutated crates with these mutants, and marks those that do not compile.
///
/// # Errors
/// A compile error cannot be attributed to a mutant.
pub fn build(scratch: &Scratch, sites: &mut [Site]) -> Result<Vec<Program>, String> {
    let unfit_file = scratch.folder().join("unfit");
    let unfit = std::fs::read_to_string(&unfit_file).unwrap_or_default();
    let unfit: BTreeSet<&str> = unfit.lines().collect();
    sites.iter_mut().for_each(|site| site.compiles = !unfit.contains(site.name().as_str()));
    for _ in 0..BUILDS_MAX {
        let woven = weave_all(scratch, sites);
        let mut files: BTreeMap<PathBuf, String> =
            woven.iter().map(|(path, woven)| (path.clone(), woven.text.clone())).collect();
        for krate in &CRATES {
            let path = Path::new(krate.folder).join("src/lib.rs");
            let text = files.get(&path).map(String::as_str).or(scratch.text(&path)).unwrap_or_default();
            let text = format!("{text}{}", switch::MODULE);
            files.insert(path, text);
        }
        scratch.write(&files)?;
        let (programs, errors) = compile(scratch)?;
        if errors.is_empty() {
            return Ok(programs);
        }
        let mut blamed = 0;
        for error in &errors {
            if let Some(number) = blame(&woven, error) {
                blamed += usize::from(std::mem::take(&mut sites[number as usize - 1].compiles));
            }
        }
        if blamed == 0 {
            return Err(errors[0].rendered.clone().unwrap_or_else(|| errors[0].message.clone()));
        }
        // Remember them, so that the next run need not find them again.
        let unfit = sites.iter().filter(|site| !site.compiles).map(|site| site.name() + "\n");
        std::fs::write(&unfit_file, unfit.collect::<String>()).map_err(|error| format!("{error}"))?;
    }
    Err(format!("after {BUILDS_MAX} builds some mutants still do not compile"))
}

fn weave_all(scratch: &Scratch, sites: &[Site]) -> BTreeMap<PathBuf, Woven> {
    let mut files: BTreeMap<&Path, Vec<(u32, &Mutant)>> = BTreeMap::new();
    for (number, site) in (1..).zip(sites).filter(|(_, site)| site.compiles) {
        files.entry(&site.file).or_default().push((number, &site.mutant));
    }
    let woven = files.into_iter().map(|(path, mutants)| {
        let text = scratch.text(path).unwrap_or_default();
        (path.to_owned(), weave(text, mutants.into_iter()))
    });
    woven.collect()
}

/// The mutant that caused a compile error.
fn blame(woven: &BTreeMap<PathBuf, Woven>, error: &Diagnostic) -> Option<u32> {
    let mut spans: Vec<_> =
        error.spans.iter().chain(error.children.iter().flat_map(|of| &of.spans)).collect();
    spans.sort_by_key(|span| !span.is_primary);
    let file = woven.get(Path::new(&spans.first()?.file_name))?;
    let here = spans.iter().filter(|span| span.file_name == spans[0].file_name);
    let places: Vec<_> = here.map(|span| span.byte_start as usize..span.byte_end as usize).collect();
    file.blame(&places, error.code.as_ref().is_some_and(|code| code.code == "E0382"))
}

/// Builds all tests. Returns the binaries and the compile errors.
fn compile(scratch: &Scratch) -> Result<(Vec<Program>, Vec<Diagnostic>), String> {
    let mut command = scratch.command("test");
    command.args(["--no-run", "--tests", "--message-format", "json"]);
    command.args(CRATES.iter().flat_map(|krate| ["--package", krate.package]));
    let mut cargo = start(command.stdout(Stdio::piped()).stderr(Stdio::null()))?;
    let (mut programs, mut errors) = (Vec::new(), Vec::new());
    for message in Message::parse_stream(BufReader::new(cargo.stdout.take().expect("stdout is piped"))) {
        match message.map_err(|error| format!("failed to read cargo's output: {error}"))? {
            Message::CompilerMessage(of) if of.message.level == DiagnosticLevel::Error => {
                errors.extend(Some(of.message).filter(|error| !error.spans.is_empty()));
            }
            Message::CompilerArtifact(artifact) => {
                let folder = artifact.manifest_path.parent().map(|path| path.as_std_path().to_owned());
                programs.extend(artifact.executable.map(|path| Program {
                    path: path.into_std_path_buf(),
                    folder: folder.unwrap_or_default(),
                }));
            }
            _ => {}
        }
    }
    let ended = cargo.wait().map_err(|error| format!("cargo: {error}"))?;
    match ended.success() || !errors.is_empty() {
        true => Ok((programs, errors)),
        false => Err("failed to build the tests; try `cargo test --no-run` in the copy".to_string()),
    }
}

fn start(command: &mut Command) -> Result<std::process::Child, String> {
    command.spawn().map_err(|error| format!("failed to start cargo: {error}"))
}
