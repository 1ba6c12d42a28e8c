//! The patch file of an injected bug: a header that describes the mistake and where it shows, followed by a
//! unified diff.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The simulator that detects a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Simulator {
    /// A single node: `flumen-sim`.
    Sim,
    /// A cluster: `flumen-sim --cluster`.
    Cluster,
    /// The Raft simulator, an example of `flumen-replication`.
    Raft,
}

impl Simulator {
    /// The simulator's name in a patch header.
    pub fn name(self) -> &'static str {
        match self {
            Simulator::Sim => "sim",
            Simulator::Cluster => "cluster",
            Simulator::Raft => "raft",
        }
    }

    /// The cargo arguments that build the simulator. They select the whole workspace, as all other builds do:
    /// a single package would resolve other features and could not reuse the artifacts.
    pub fn target(self) -> [&'static str; 3] {
        match self {
            Simulator::Sim | Simulator::Cluster => ["--workspace", "--bin", "flumen-injected-bugs"],
            Simulator::Raft => ["--workspace", "--example", "ring"],
        }
    }

    /// The path of the binary, relative to the profile's output folder.
    pub fn binary(self) -> &'static str {
        match self {
            Simulator::Sim | Simulator::Cluster => "flumen-injected-bugs",
            Simulator::Raft => "examples/ring",
        }
    }

    /// Looks a simulator up by name.
    pub fn named(name: &str) -> Option<Simulator> {
        [Simulator::Sim, Simulator::Cluster, Simulator::Raft].into_iter().find(|run| run.name() == name)
    }
}

/// An injected bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InjectedBug {
    /// The file name without its extension.
    pub name: String,
    /// The mistake, in one sentence.
    pub mistake: String,
    /// The names of the invariants, one of which is expected to be violated.
    pub invariants: Vec<String>,
    /// The simulator that detects it.
    pub run: Simulator,
    /// The scenarios that its seeds cycle through (for the Raft simulator, one mode). If empty, each seed
    /// draws its own.
    pub scenarios: Vec<String>,
    diff: String,
}

impl InjectedBug {
    /// Parses a patch file.
    ///
    /// # Errors
    /// A header line is missing or invalid.
    pub fn parse(name: &str, text: &str) -> Result<InjectedBug, String> {
        let head = |key: &str| {
            let lines = text.lines().take_while(|line| line.starts_with('#'));
            let mut values = lines.filter_map(|line| line.trim_start_matches('#').trim().strip_prefix(key));
            values.next().map(|value| value.trim().to_string())
        };
        let needed =
            |key: &str| head(key).ok_or_else(|| format!("{name}: the header has no line `# {key} ...`"));
        let words = |value: String| {
            value.split([',', ' ']).filter(|word| !word.is_empty()).map(str::to_string).collect()
        };
        let run = needed("run:")?;
        Ok(InjectedBug {
            name: name.to_string(),
            mistake: needed("mistake:")?,
            invariants: words(needed("invariant:")?),
            run: Simulator::named(&run)
                .ok_or_else(|| format!("{name}: `run:` is sim, cluster or raft, not {run:?}"))?,
            scenarios: head("scenario:").map(words).unwrap_or_default(),
            diff: text
                .lines()
                .skip_while(|line| line.starts_with('#'))
                .map(|line| format!("{line}\n"))
                .collect(),
        })
    }

    /// Returns the changed files with the bug applied. `read` returns a file's text by its path relative to
    /// the source root.
    ///
    /// # Errors
    /// A hunk no longer applies.
    pub fn apply(&self, read: impl Fn(&Path) -> Option<String>) -> Result<BTreeMap<PathBuf, String>, String> {
        let mut changed = BTreeMap::new();
        for part in self.parts() {
            let wrong = |why: &dyn std::fmt::Display| format!("{}: {why}", self.name);
            let patch = diffy::Patch::from_str(part).map_err(|error| wrong(&error))?;
            let path = patch.original().and_then(|path| path.strip_prefix("a/"));
            let path = PathBuf::from(path.ok_or_else(|| wrong(&"a part of the diff names no file a/..."))?);
            let text = read(&path).ok_or_else(|| wrong(&format!("there is no file {}", path.display())))?;
            let text = diffy::apply(&text, &patch)
                .map_err(|error| wrong(&format!("{}: {error}", path.display())))?;
            changed.insert(path, text);
        }
        match changed.is_empty() {
            true => Err(format!("{}: it changes nothing", self.name)),
            false => Ok(changed),
        }
    }

    /// The diff, one part for each file.
    fn parts(&self) -> Vec<&str> {
        let mut starts: Vec<usize> = Vec::new();
        let mut at = 0;
        for line in self.diff.split_inclusive('\n') {
            let next = &self.diff[at + line.len()..];
            // A removed line may look like a file header, but then the next line does not.
            if line.starts_with("--- ") && next.starts_with("+++ ") {
                starts.push(at);
            }
            at += line.len();
        }
        let ends = starts.iter().skip(1).copied().chain([self.diff.len()]);
        starts.iter().zip(ends).map(|(&start, end)| &self.diff[start..end]).collect()
    }
}

/// All injected bugs in a folder, sorted by name.
///
/// # Errors
/// A file cannot be read or parsed.
pub fn all(folder: &Path) -> Result<Vec<InjectedBug>, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", folder.display());
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.extension().is_some_and(|ending| ending == "patch") {
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            found.push(InjectedBug::parse(&name, &std::fs::read_to_string(&path).map_err(failed)?)?);
        }
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATCH: &str = "\
# mistake: it counts one too many
# invariant: ProducerOrder, NoPanic
# run: sim
# scenario: power torn
--- a/one.rs
+++ b/one.rs
@@ -1,3 +1,3 @@
 first
-- a
+++ b
 third
--- a/two.rs
+++ b/two.rs
@@ -1,1 +1,1 @@
-x
+y
";

    #[test]
    fn a_patch_is_parsed_and_changes_the_files_that_it_names() {
        let bug = InjectedBug::parse("01-count", PATCH).expect("the patch is valid");
        assert_eq!((bug.run, bug.invariants.len()), (Simulator::Sim, 2));
        assert_eq!(bug.scenarios, ["power", "torn"]);
        let read = |path: &Path| match path.to_str() {
            Some("one.rs") => Some("before\nfirst\n- a\nthird\n".to_string()),
            _ => Some("x\n".to_string()),
        };
        let changed = bug.apply(read).expect("the patch applies at an offset of one line");
        assert_eq!(changed[Path::new("one.rs")], "before\nfirst\n++ b\nthird\n");
        assert_eq!(changed[Path::new("two.rs")], "y\n");
    }

    #[test]
    fn a_patch_that_no_longer_applies_is_rejected() {
        let bug = InjectedBug::parse("01-count", PATCH).expect("the patch is valid");
        assert!(bug.apply(|_| Some("something else\n".into())).is_err());
        assert!(bug.apply(|_| None).is_err());
        assert!(InjectedBug::parse("bad", "# mistake: x\n# invariant: y\n# run: z\n").is_err());
        assert!(InjectedBug::parse("bad", "# mistake: x\n# run: sim\n").is_err());
    }
}
