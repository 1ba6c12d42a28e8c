//! The run-time switch that selects the active mutant. It is a string here, and is compiled only in the
//! mutated copy of the sources.

/// The environment variable with the number of the active mutant.
pub const ON: &str = "FLUMEN_MUTANT";
/// The environment variable with a file to which the numbers of all reached mutants are written.
pub const REACHED: &str = "FLUMEN_MUTANTS_REACHED";

/// The module to append to a mutated crate's `lib.rs`.
pub const MODULE: &str = r#"
#[allow(clippy::disallowed_methods, clippy::disallowed_types, missing_docs, unreachable_pub)]
mod mutant {
    use std::collections::BTreeSet;
    use std::io::Write;
    use std::sync::{LazyLock, Mutex};

    static ON: LazyLock<u32> = LazyLock::new(|| {
        let number = std::env::var("FLUMEN_MUTANT").ok();
        number.and_then(|number| number.parse().ok()).unwrap_or(if REACHED.is_some() { u32::MAX } else { 0 })
    });
    static REACHED: LazyLock<Option<Mutex<(BTreeSet<u32>, std::fs::File)>>> = LazyLock::new(|| {
        let path = std::env::var_os("FLUMEN_MUTANTS_REACHED")?;
        let file = std::fs::File::options().create(true).append(true).open(path).ok()?;
        Some(Mutex::new((BTreeSet::new(), file)))
    });

    #[inline]
    pub(crate) fn on(number: u32) -> bool {
        let on = *ON;
        if on == u32::MAX {
            reached(number);
        }
        on == number
    }

    #[cold]
    fn reached(number: u32) {
        let mut reached = REACHED.as_ref().expect("it is counted").lock().unwrap_or_else(|broken| broken.into_inner());
        if reached.0.insert(number) {
            let _ = reached.1.write_all(format!("{number}\n").as_bytes());
        }
    }
}
"#;
