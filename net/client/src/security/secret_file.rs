//! Readers for the small text files of a client's settings. Errors never quote a file's contents.

use flumen_model::{Code, Error, Result};
use std::fs::File;
use std::io::Read;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The text of a file, or the cause of the failure.
pub(super) fn text(path: &Path) -> std::result::Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| format!("{error}; check the path and its permissions"))? as u64 > FILE_BYTES_MAX {
        return Err(format!("it has more than {FILE_BYTES_MAX} bytes; check the path"));
    }
    flumen_model::text::decode(&bytes).map(String::from).map_err(|invalid| invalid.to_string())
}

/// A password. Spaces are part of it, and the line break and blank lines after it are not.
pub fn password(path: &Path) -> Result<String> {
    one_line(path, "password", |text| {
        let end = text.trim_end().len();
        text[end..].find(['\r', '\n']).map_or(text, |spaces| &text[..end + spaces])
    })
}

pub(super) fn token(path: &Path) -> Result<String> {
    one_line(path, "token", str::trim)
}

fn one_line(path: &Path, what: &str, trim: fn(&str) -> &str) -> Result<String> {
    let failed = |cause: String| {
        Error::new(
            Code::AuthenticationFailed,
            format!("failed to read the {what} file {}: {cause}", path.display()),
        )
    };
    match trim(&text(path).map_err(failed)?) {
        "" => Err(failed(format!("it is empty; write the {what} into it"))),
        secret if secret.contains('\n') => Err(failed(format!("it has several lines; keep only the {what}"))),
        secret => Ok(secret.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(contents: &[u8], reader: fn(&Path) -> Result<String>) -> Result<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), contents).unwrap();
        reader(file.path())
    }

    #[test]
    fn a_password_keeps_its_spaces_and_loses_its_line_break() {
        for saved in [" pä ss \n \t\n ", " pä ss ", " pä ss \n", " pä ss \r\n", "\u{feff} pä ss \r\n\r\n"]
        {
            assert_eq!(read(saved.as_bytes(), password).unwrap(), " pä ss ");
        }
        assert_eq!(read(b"\xff\xfep\0\r\0\n\0", password).unwrap(), "p");
        assert_eq!(read(b" a.b.c \r\n", token).unwrap(), "a.b.c");
    }

    #[test]
    fn an_unusable_file_is_explained_without_its_contents() {
        for (saved, cause) in [
            (&b"\n"[..], "empty"),
            (b"hunter2\nhunter3\n", "several lines"),
            (b"hunter\xe9", "UTF-8"),
            (&b"hunter2 ".repeat(10_000), "more than"),
        ] {
            let message = read(saved, password).unwrap_err().message;
            assert!(message.contains(cause) && !message.contains("hunter"), "{message}");
        }
    }
}
