//! Run-time switches, which put many injected bugs into one build. A function that a bug changes gets the
//! bug's body beside its own, and an environment variable selects between them. A build takes minutes, and
//! most bugs are detected in seconds.

use super::patch::InjectedBug;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use syn::visit::Visit;

/// The environment variable that names the bug to switch on.
pub const VARIABLE: &str = "FLUMEN_INJECTED_BUG";

/// The sources of a build with switches.
#[derive(Debug, Default)]
pub struct Switches {
    /// The names of the bugs that have a switch.
    pub bugs: BTreeSet<String>,
    /// The changed files.
    pub files: BTreeMap<PathBuf, String>,
}

/// A bug's version of a function body.
struct Variant {
    path: PathBuf,
    /// The original body's place in the file.
    body: Range<usize>,
    text: String,
}

impl Switches {
    /// Gives a switch to each bug that changes only function bodies. `read` returns a file's original text.
    pub fn new(bugs: &[InjectedBug], read: impl Fn(&Path) -> Option<String>) -> Switches {
        let mut switches = Switches::default();
        let mut branches: BTreeMap<(PathBuf, usize, usize), String> = BTreeMap::new();
        for bug in bugs {
            let Some(variants) = variants(bug, &read) else { continue };
            switches.bugs.insert(bug.name.clone());
            for Variant { path, body, text } in variants {
                switches.files.entry(path.clone()).or_insert_with(|| read(&path).unwrap_or_default());
                *branches.entry((path, body.start, body.end)).or_default() +=
                    &format!("if {} {text} else ", condition(&bug.name));
            }
        }
        // From the end of each file, so that the remaining places stay valid.
        for ((path, start, end), branches) in branches.into_iter().rev() {
            let text = switches.files.get_mut(&path).expect("it was read with its first variant");
            text.insert_str(end, " }");
            text.insert_str(start, &format!("{{ {branches}"));
        }
        switches
    }
}

fn condition(bug: &str) -> String {
    let read = format!("::std::env::var({VARIABLE:?}).is_ok_and(|bug| bug == {bug:?})");
    format!("**{{ static ON: ::std::sync::LazyLock<bool> = ::std::sync::LazyLock::new(|| {read}); &ON }}")
}

/// The bodies that a bug changes, or `None` if it changes anything else.
fn variants(bug: &InjectedBug, read: impl Fn(&Path) -> Option<String>) -> Option<Vec<Variant>> {
    let mut variants = Vec::new();
    for (path, patched) in bug.apply(&read).ok()? {
        let original = read(&path)?;
        let (before, after) = (Bodies::of(&original)?, Bodies::of(&patched)?);
        if before.rest_of(&original) != after.rest_of(&patched) {
            return None;
        }
        for (body, changed) in before.0.into_iter().zip(after.0) {
            let text = &patched[changed];
            if original[body.clone()] != *text {
                variants.push(Variant { path: path.clone(), body, text: text.to_owned() });
            }
        }
    }
    Some(variants)
}

/// The places of a file's function bodies that can hold a switch, in order.
#[derive(Default)]
struct Bodies(Vec<Range<usize>>);

impl Bodies {
    fn of(text: &str) -> Option<Bodies> {
        let mut bodies = Bodies::default();
        bodies.visit_file(&syn::parse_file(text).ok()?);
        Some(bodies)
    }

    /// The text between the bodies.
    fn rest_of<'a>(&self, text: &'a str) -> Vec<&'a str> {
        let starts = [0].into_iter().chain(self.0.iter().map(|body| body.end));
        let ends = self.0.iter().map(|body| body.start).chain([text.len()]);
        starts.zip(ends).map(|(start, end)| &text[start..end]).collect()
    }

    /// Skips a `const fn`, which cannot read the environment, and a function that returns `impl Trait`,
    /// whose two bodies could return different types.
    fn add(&mut self, signature: &syn::Signature, body: &syn::Block) {
        let mut returns = ImplTraitFinder(false);
        returns.visit_return_type(&signature.output);
        if signature.constness.is_none() && !returns.0 {
            self.0.push(body.brace_token.span.join().byte_range());
        }
    }
}

impl Visit<'_> for Bodies {
    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        self.add(&function.sig, &function.block);
    }

    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        self.add(&function.sig, &function.block);
    }
}

struct ImplTraitFinder(bool);

impl Visit<'_> for ImplTraitFinder {
    fn visit_type_impl_trait(&mut self, _: &syn::TypeImplTrait) {
        self.0 = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    const PROGRAM: &str = "\
// A place counts bytes, not characters: µs.
const LIMIT: u32 = 1;
struct Counter;
impl Counter {
    fn first() -> u32 {
        10
    }
}
const fn constant() -> u32 {
    20
}
fn opaque() -> Option<impl Fn() -> u32> {
    Some(|| 30)
}
fn second() -> u32 {
    40
}
fn main() {
    print!(\"{} {}\", Counter::first(), second());
}
";

    fn bug(name: &str, changes: &[(&str, &str)]) -> InjectedBug {
        let patched = changes.iter().fold(PROGRAM.to_owned(), |text, (old, new)| text.replace(old, new));
        let diff = diffy::DiffOptions::new()
            .set_original_filename("a/main.rs")
            .create_patch(PROGRAM, &patched)
            .to_string();
        InjectedBug::parse(name, &format!("# mistake: x\n# invariant: y\n# run: sim\n{diff}")).unwrap()
    }

    #[test]
    fn one_build_has_only_the_bug_that_is_switched_on() {
        let bugs = [
            bug("one", &[("10", "11")]),
            bug("both", &[("10", "1200"), ("40", "42")]),
            bug("limit", &[("= 1;", "= 2;"), ("40", "43")]),
            bug("constant", &[("20", "21")]),
            bug("opaque", &[("30", "31")]),
        ];
        let switches = Switches::new(&bugs, |_| Some(PROGRAM.to_owned()));
        assert_eq!(Vec::from_iter(&switches.bugs), ["both", "one"]);

        let folder = tempfile::tempdir().unwrap();
        let source = folder.path().join("main.rs");
        let program = folder.path().join("main");
        std::fs::write(&source, &switches.files[Path::new("main.rs")]).unwrap();
        let built = Command::new("rustc").arg(source).arg("-o").arg(&program).output().unwrap();
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        for (bug, printed) in [("", "10 40"), ("one", "11 40"), ("both", "1200 42"), ("limit", "10 40")] {
            let output = Command::new(&program).env(VARIABLE, bug).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), printed, "{bug}");
        }
    }
}
