//! Quoting for the shell commands that messages suggest.

use std::path::Path;

/// A path as one word of a shell command.
pub fn shell_word(path: &Path) -> String {
    let quoter = shlex::Quoter::new().allow_nul(true);
    quoter.quote(&path.to_string_lossy()).expect("only a NUL can be refused").into_owned()
}
