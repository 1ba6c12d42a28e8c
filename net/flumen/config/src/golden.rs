//! Golden files: checked-in text that is generated from the code, such as `docs/reference/settings.md` and
//! `systemd/flumen.toml`.
//!
//! To regenerate all of them, run `BLESS=1 cargo test -p flumen-config -p flumen-http` and review the diff.

/// Asserts that a file has exactly this text, or rewrites it if `BLESS` is set. `path` is relative to this
/// package, which is the working directory of its tests.
#[track_caller]
pub(crate) fn assert_current(path: &str, text: &str) {
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(path, text).unwrap();
    }
    let stored = std::fs::read_to_string(path).unwrap_or_default();
    let difference = stored.lines().zip(text.lines()).find(|(stored, generated)| stored != generated);
    assert!(
        stored == text,
        "{path} is out of date; regenerate it with `BLESS=1 cargo test -p flumen-config -p flumen-http`\n\
         first difference: {difference:#?}"
    );
}
