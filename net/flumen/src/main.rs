//! The `flumen` binary.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    flumen::run()
}
