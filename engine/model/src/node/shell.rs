//! Quoting for the shell commands that messages suggest.

use std::path::Path;

/// A path as one word of a shell command.
pub fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|char| char.is_ascii_alphanumeric() || "/._-:@+".contains(char)) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', "'\\''"))
}
