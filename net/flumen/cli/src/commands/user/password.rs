//! The password of a user, and the SCRAM verifiers that the cluster stores instead.

use crate::commands::security::client_files::generate_password;
use flumen_model::security::{ScramCredential, ScramMechanism};
use flumen_model::{Code, Error, Result};
use flumen_sasl::{ITERATIONS, SALT_BYTES, credential_from_password};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const FILE_BYTES_MAX: usize = 1024;

/// Reads a password from a file, or from standard input for `-`. Without a file, generates one.
pub(super) fn read_or_generate(file: Option<&Path>) -> Result<String> {
    let Some(path) = file else { return Ok(generate_password()) };
    let mut bytes = Vec::new();
    let limit = FILE_BYTES_MAX as u64 + 1;
    let read = match path == Path::new("-") {
        true => io::stdin().take(limit).read_to_end(&mut bytes),
        false => File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes)),
    };
    // The path is not quoted, in case the password was given in its place.
    let failed =
        |cause: &str| Error::new(Code::InvalidRequest, format!("failed to read --password-file: {cause}"));
    read.map_err(|error| failed(&format!("{error}; give the path of a file that holds the password")))?;
    parse(&bytes).map_err(|cause| failed(&cause))
}

/// Accepts only passwords that every client's settings file can hold.
fn parse(bytes: &[u8]) -> std::result::Result<String, String> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err("it is larger than 1 KiB; it must hold only the password".to_owned());
    }
    let text = flumen_model::text::decode(bytes).map_err(|invalid| invalid.to_string())?;
    let end = text.trim_end().len();
    let cause = match text[end..].find(['\r', '\n']).map_or(&*text, |spaces| &text[..end + spaces]) {
        "" => "it is empty; omit the flag to generate a password",
        password if password.contains(char::is_control) => {
            "it has several lines or a control character; it must hold only the password"
        }
        password if password.trim() != password => "the password starts or ends with a space; remove it",
        password => return Ok(password.to_owned()),
    };
    Err(cause.to_owned())
}

/// A verifier for each mechanism, so that any client can log in.
pub(super) fn verifiers(password: &str) -> Vec<ScramCredential> {
    let verifier = |mechanism: &ScramMechanism| {
        let salt = flumen_tls::random_bytes::<SALT_BYTES>();
        credential_from_password(*mechanism, password.as_bytes(), &salt, ITERATIONS)
    };
    ScramMechanism::ALL.iter().map(verifier).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_file_may_have_a_byte_order_mark_and_a_line_ending() {
        for text in ["p$ \"é\\", "p$ \"é\\\n", "\u{feff}p$ \"é\\\r\n\r\n"] {
            assert_eq!(parse(text.as_bytes()).as_deref(), Ok("p$ \"é\\"));
        }
        for bytes in [&b""[..], b"\n", b"one\ntwo\n", b"a\0b", b"blank \n", b"p\xe9", &[b'x'; 1025]] {
            assert!(parse(bytes).is_err(), "{bytes:?}");
        }
    }
}
