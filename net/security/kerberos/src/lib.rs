//! The validation of Kerberos tickets with MIT's GSSAPI library. It is loaded at run time, so neither the
//! build nor a node without a keytab needs it.
#![deny(unsafe_code)]

#[allow(unsafe_code)]
mod library;

use flumen_model::{Code, Error, Result};
use flumen_sasl::gssapi::{SecurityContext, Ticket, TicketAcceptor};
use library::{Context, Failure, Library};
use std::ffi::{CStr, CString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

const LIBRARY: &str = "libgssapi_krb5.so.2";
/// The values of `errno`, which are the node's own fault.
const SYSTEM_ERRORS: std::ops::Range<i32> = 1..4096;
/// The library's code for error 0 of RFC 4120.
const PROTOCOL_ERRORS: i32 = -1_765_328_384;
/// Kafka's clients retry only after a disconnect, and these errors pass: a ticket that is not yet valid, a
/// supposed replay (KAFKA-7119), and a key version that has yet to reach the keytab.
const RETRIABLE: [i32; 3] = [PROTOCOL_ERRORS + 33, PROTOCOL_ERRORS + 34, PROTOCOL_ERRORS + 44];

/// Accepts the tickets for the keys in a keytab. It reads the file for each login, so a new one is in use at
/// once.
pub struct Keytab {
    library: &'static Library,
    locations: Vec<(&'static CStr, CString)>,
}

impl Keytab {
    /// Loads the library. Without `replay_cache`, the library chooses that file.
    ///
    /// # Errors
    /// `InvalidSetting`.
    pub fn open(keytab: &Path, replay_cache: Option<&Path>) -> Result<Keytab> {
        let mut locations = vec![(c"keytab", location("FILE:", keytab)?)];
        if let Some(path) = replay_cache {
            locations.push((c"rcache", location("file2:", path)?));
        }
        Ok(Keytab { library: load(LIBRARY)?, locations })
    }

    /// Why the library cannot use the keytab now, if it cannot.
    pub fn problem(&self) -> Option<String> {
        self.library.credentials(&self.locations).err().map(|failure| failure.cause)
    }

    /// The `default_realm` of `krb5.conf`.
    pub fn default_realm(&self) -> Option<String> {
        self.library.default_realm()
    }
}

fn load(name: &str) -> Result<&'static Library> {
    Library::load(name).map_err(|error| {
        let message = format!(
            "failed to load {name}, which kerberos_keytab needs: {error}; install libgssapi-krb5-2 (Debian) \
             or krb5-libs (Red Hat)"
        );
        Error::new(Code::InvalidSetting, message)
    })
}

fn location(kind: &str, path: &Path) -> Result<CString> {
    CString::new([kind.as_bytes(), path.as_os_str().as_bytes()].concat())
        .map_err(|_| Error::new(Code::InvalidSetting, format!("{path:?} is not a valid path")))
}

fn refusal(failure: Failure) -> Error {
    if SYSTEM_ERRORS.contains(&failure.code) {
        let message = format!(
            "failed to check a Kerberos ticket: {}; repair the keytab or the replay cache",
            failure.cause
        );
        return Error::new(Code::NotReady, message);
    }
    let code = if RETRIABLE.contains(&failure.code) { Code::NotReady } else { Code::AuthenticationFailed };
    let message = format!(
        "failed to authenticate with Kerberos: {}; check both clocks, and that the node's keytab has the \
         current key for the host that the client dials",
        failure.cause
    );
    Error::new(code, message)
}

impl TicketAcceptor for Keytab {
    fn accept(&self, token: &[u8]) -> Result<Ticket> {
        // The operator may be replacing the file.
        let credentials = self
            .library
            .credentials(&self.locations)
            .map_err(|failure| Error::new(Code::NotReady, refusal(failure).message))?;
        let (context, response) = credentials.accept(token).map_err(refusal)?;
        let (client, service) = context.principals().map_err(refusal)?;
        Ok(Ticket { client, service, response, context: Box::new(context) })
    }
}

impl SecurityContext for Context {
    fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>> {
        self.wrap_message(message).map_err(refusal)
    }

    fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>> {
        self.unwrap_token(token).map_err(refusal)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_missing_library_names_its_package() {
        assert!(super::load("libabsent.so.2").err().unwrap().message.contains("libgssapi-krb5-2"));
    }
}
