//! Checks that the header is current, and keeps all that a release has declared. `BLESS=1` regenerates it.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "the test reads and writes source files")]

use flumen_client::model::Code;

const HEADER: &str = "include/flumen.h";

fn error_constant(code: &Code) -> String {
    let name = match *code {
        Code::NotAcquired => "NotAcquired".to_owned(),
        Code::UnknownGroup => "UnknownGroup".to_owned(),
        code => format!("{code:?}"),
    };
    let words: String = name
        .chars()
        .flat_map(|letter| letter.is_uppercase().then_some('_').into_iter().chain([letter]))
        .collect();
    format!("\n#define FLUMEN_ERROR{} {}", words.to_uppercase(), *code as u16)
}

#[test]
fn the_header_is_current() {
    let codes: String = Code::ALL.iter().map(error_constant).collect();
    let bindings = cbindgen::Builder::new()
        .with_config(cbindgen::Config::from_file("cbindgen.toml").unwrap())
        .with_after_include(format!(
            "\n// The error codes of the protocol. A later release may add more.{codes}"
        ))
        .with_src("src/lib.rs");
    let mut header = Vec::new();
    bindings.generate().unwrap().write(&mut header);
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(HEADER, &header).unwrap();
    }
    assert!(std::fs::read(HEADER).unwrap() == header, "run this test with BLESS=1");
}

/// A header without its comments, with one space around every word.
fn code_of(path: &str) -> String {
    let header = std::fs::read_to_string(path).unwrap();
    let code = header.lines().filter(|line| !line.trim_start().starts_with("//"));
    code.flat_map(str::split_whitespace).map(|word| format!(" {word}")).collect::<String>() + " "
}

fn released_declarations() -> impl Iterator<Item = &'static str> {
    include_str!("abi.h").lines().filter(|line| !line.starts_with("//"))
}

#[test]
fn the_header_keeps_every_released_declaration() {
    let code = code_of(HEADER);
    let changed: Vec<_> =
        released_declarations().filter(|declaration| !code.contains(&format!(" {declaration} "))).collect();
    assert!(changed.is_empty(), "add new functions and types instead of changing these: {changed:#?}");
}

#[test]
#[ignore = ".ci/abi runs it with the header of a release"]
fn the_list_has_every_declaration_of_a_release() {
    let mut unlisted = code_of(&std::env::var("FLUMEN_RELEASED_HEADER").unwrap());
    for declaration in released_declarations() {
        unlisted = unlisted.replace(&format!(" {declaration} "), " ");
    }
    // The include guard is no part of the ABI.
    let unlisted = unlisted.replace(" FLUMEN_H ", " ");
    assert!(!unlisted.to_lowercase().contains("flumen_"), "add these declarations to abi.h: {unlisted}");
}
