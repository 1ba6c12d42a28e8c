//! Build script that sets `FLUMEN_COMMIT` (the abbreviated commit, or `unknown`), `FLUMEN_VERSION` (the text
//! of `--version`) and `FLUMEN_OPT_LEVEL` (this crate's optimization level). A build without git history can
//! name its commit in the environment variable `FLUMEN_COMMIT`.

use std::path::Path;
use std::process::Command;

const ROOT: &str = "../../..";

fn main() {
    println!("cargo::rerun-if-env-changed=FLUMEN_COMMIT");
    let given = std::env::var("FLUMEN_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(checked_out_commit).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=FLUMEN_COMMIT={commit}");
    println!("cargo::rustc-env=FLUMEN_VERSION={} (commit {commit})", env!("CARGO_PKG_VERSION"));
    println!("cargo::rustc-env=FLUMEN_OPT_LEVEL={}", std::env::var("OPT_LEVEL").expect("Cargo sets it"));
}

fn checked_out_commit() -> Option<String> {
    // Sources that are unpacked inside another repository must not report its commit.
    if !Path::new(ROOT).join(".git").exists() {
        return None;
    }
    let commit = git(&["rev-parse", "--short=7", "HEAD"])?;
    rerun_if_changed("HEAD");
    git(&["symbolic-ref", "--quiet", "HEAD"]).inspect(|branch| rerun_if_changed(branch));
    Some(commit)
}

/// Watches a file of the git directory. A packed branch has no file until its next commit, and Cargo would
/// rerun the script at every build for a missing path: then the directory is watched.
fn rerun_if_changed(name: &str) {
    let Some(path) = git(&["rev-parse", "--git-path", name]) else { return };
    if let Some(existing) = Path::new(ROOT).join(path).ancestors().find(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", existing.display());
    }
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(ROOT).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
