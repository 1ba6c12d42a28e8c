//! Checks of every source file: head comment, use of `unsafe` and runtimes, and length.

use crate::{assert_no_findings, rust};
use flumen_workspace_checks::rust_text::{code_lines, functions, without_tests, words};

/// The C library, which takes pointers from its callers. It is not part of a node.
const C_LIBRARY: &str = "net/client-c/src/";

/// Other files outside `engine/io` that may use `unsafe`, each with its reason.
const UNSAFE: [(&str, &str); 5] = [
    ("net/client/src/nonblocking/dns.rs", "c-ares reports its sockets as raw descriptors"),
    ("net/security/kerberos/src/library.rs", "it calls the system's GSSAPI library"),
    ("bench/src/sys.rs", "the harness pins threads and waits finer than a clock tick, outside any node"),
    ("replication/tests/memory.rs", "a counting allocator measures what a replica takes"),
    (
        "net/node/node-tests/tests/node/common/allocator.rs",
        "a counting allocator measures a node's memory use",
    ),
];

/// The crate names of the async runtimes.
const RUNTIMES: [&str; 2] = ["glommio", "io_uring"];

/// The maximum file length, and the length above which the test prints a note. No limit counts comments or blank
/// lines, so that none discourages them.
const FILE_LINES_MAX: usize = 700;
const FILE_LINES_NOTED: usize = 500;

/// The maximum function length outside tests. Never raise it.
const FUNCTION_LINES_MAX: usize = 80;

fn is_io_crate(path: &str) -> bool {
    path.starts_with("engine/io/")
}

fn may_be_unsafe(path: &str) -> bool {
    is_io_crate(path) || path.starts_with(C_LIBRARY) || UNSAFE.iter().any(|(file, _)| *file == path)
}

#[test]
fn every_file_has_a_head_comment() {
    let silent = |text: &str| !text.starts_with("//! ");
    assert_no_findings(
        "a file must start with a `//!` comment that says what it is",
        rust()
            .into_iter()
            .filter(|(source, _)| silent(&source.text))
            .map(|(source, _)| source.path)
            .collect(),
    );
}

#[test]
fn unsafe_and_runtimes_stay_in_engine_io() {
    let mut findings = Vec::new();
    for (source, parts) in rust() {
        let lines: Vec<&str> = parts.code.lines().collect();
        for (line, word) in words(&parts.code) {
            let strays = match word {
                "unsafe" => !may_be_unsafe(&source.path),
                word => {
                    RUNTIMES.contains(&word)
                        && is_crate_path(lines[line - 1], word)
                        && !is_io_crate(&source.path)
                }
            };
            if strays {
                findings.push(format!("{}:{line}: {word}", source.path));
            }
        }
    }
    assert_no_findings("only engine/io may name a runtime or use unsafe", findings);
}

/// Matches only a path or an import, because a function may share a runtime's name.
fn is_crate_path(line: &str, word: &str) -> bool {
    line.contains(&format!("{word}::")) || line.trim_start().starts_with("use ")
}

#[test]
fn only_the_binary_and_the_benchmarks_name_a_real_io_backend() {
    const BACKENDS: [&str; 11] = [
        "any_backend",
        "AnyBackend",
        "AnyMachine",
        "glommio_backend",
        "GlommioBackend",
        "GlommioMachine",
        "ring_backend",
        "RingMachine",
        "plain_backend",
        "PlainMachine",
        "CoreBackend",
    ];
    let may = |path: &str| {
        is_io_crate(path)
            || ["net/flumen/src/", "net/node/real-node/", "bench/src/", "tuning/src/probe/"]
                .iter()
                .any(|folder| path.starts_with(folder))
    };
    let mut findings = Vec::new();
    for (source, parts) in rust().into_iter().filter(|(source, _)| !may(&source.path) && !source.is_test()) {
        let found = words(&parts.code).filter(|(_, word)| BACKENDS.contains(word));
        findings.extend(found.map(|(line, word)| format!("{}:{line}: {word}", source.path)));
    }
    assert_no_findings("a node must be generic over its I/O backend", findings);
}

#[test]
fn the_exceptions_for_unsafe_are_still_needed() {
    let sources = rust();
    for (file, reason) in UNSAFE {
        let (_, parts) = sources.iter().find(|(source, _)| source.path == file).expect(file);
        assert!(words(&parts.code).any(|(_, word)| word == "unsafe"), "{file} no longer needs: {reason}");
    }
}

#[test]
fn every_unsafe_says_why_it_is_sound() {
    let mut findings = Vec::new();
    // The C library's functions share the contract in its header, and Clippy checks its blocks.
    for (source, parts) in rust().into_iter().filter(|(source, _)| !source.path.starts_with(C_LIBRARY)) {
        let comments: Vec<&str> = parts.comments.lines().collect();
        for (line, _) in words(&parts.code).filter(|(_, word)| *word == "unsafe") {
            let near = &comments[line.saturating_sub(7)..line];
            if !near.iter().any(|comment| comment.contains("SAFETY:") || comment.contains("# Safety")) {
                findings.push(format!("{}:{line}", source.path));
            }
        }
    }
    assert_no_findings("unsafe needs a SAFETY comment within the six lines above", findings);
}

#[test]
fn every_crate_except_engine_io_forbids_unsafe() {
    let root = |path: &str| {
        path.ends_with("src/lib.rs") || path.ends_with("src/main.rs") || path.contains("src/bin/")
    };
    let excused = |path: &str| path == "engine/io/src/lib.rs" || path.starts_with(C_LIBRARY);
    // A crate with a listed exception uses `deny`, so that the one file can allow it.
    let denies = |path: &str| {
        ["bench/src/lib.rs", "net/client/src/lib.rs", "net/security/kerberos/src/lib.rs"].contains(&path)
    };
    let mut findings = Vec::new();
    for (source, parts) in rust().into_iter().filter(|(source, _)| root(&source.path)) {
        let wanted = if denies(&source.path) { "#![deny(unsafe_code)]" } else { "#![forbid(unsafe_code)]" };
        if !excused(&source.path) && !parts.code.contains(wanted) {
            findings.push(format!("{} has no {wanted}", source.path));
        }
    }
    assert_no_findings("every crate must forbid unsafe code", findings);
}

#[test]
fn no_todo_markers_are_left() {
    let mut findings = Vec::new();
    for (source, parts) in rust() {
        let macros = ["todo", "unimplemented"].map(|name| format!("{name}!"));
        for (at, line) in parts.code.lines().enumerate() {
            if macros.iter().any(|name| line.contains(name)) {
                findings.push(format!("{}:{}: {}", source.path, at + 1, line.trim()));
            }
        }
        for (line, word) in words(&parts.comments) {
            if ["FIXME", "XXX", "TODO", "HACK"].contains(&word) {
                findings.push(format!("{}:{line}: {word}", source.path));
            }
        }
    }
    assert_no_findings("finish it, or say in the README what is missing", findings);
}

/// Helpers in `tests` are exempt, because Cargo would take `tests/common.rs` for a test program.
#[test]
fn modules_are_named_by_their_files() {
    let paths = rust().into_iter().map(|(source, _)| source.path);
    assert_no_findings(
        "move `name/mod.rs` to `name.rs`",
        paths.filter(|path| path.contains("/src/") && path.ends_with("/mod.rs")).collect(),
    );
}

#[test]
fn files_stay_short() {
    let mut long = Vec::new();
    for (source, parts) in rust() {
        let lines = code_lines(&parts.code);
        if lines > FILE_LINES_MAX {
            long.push(format!("{} has {lines} lines", source.path));
        } else if lines > FILE_LINES_NOTED && !source.is_test() {
            println!(
                "note: {} has {lines} lines; a file with one job is rarely over {FILE_LINES_NOTED}",
                source.path
            );
        }
    }
    assert_no_findings(&format!("over {FILE_LINES_MAX} lines"), long);
}

#[test]
fn functions_stay_short() {
    let mut long = Vec::new();
    for (source, parts) in rust().into_iter().filter(|(source, _)| !source.is_test()) {
        let over =
            functions(&without_tests(&parts.code)).into_iter().filter(|it| it.lines > FUNCTION_LINES_MAX);
        long.extend(
            over.map(|it| format!("{}:{}: {} has {} lines", source.path, it.line, it.name, it.lines)),
        );
    }
    assert_no_findings(&format!("over {FUNCTION_LINES_MAX} lines"), long);
}
