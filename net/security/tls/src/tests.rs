//! Test helpers: files made by the `openssl` command, as users make them, and handshakes in memory.
#![allow(clippy::disallowed_methods)]

mod chains;
mod company;
mod files;
mod handshakes;
mod issuing;
mod subjects;

use crate::issue::{Authority, Issued};
use crate::{NodeTls, Pem, Side, explain, subject_of};
use flumen_model::{Code, Result, UnixMillis};
use rustls::pki_types::UnixTime;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use std::fmt::Debug;
use std::process::Command;
use std::sync::Arc;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
const NODE: &str = "subjectAltName=DNS:node.example\nextendedKeyUsage=serverAuth,clientAuth";
const INTERMEDIATE: &str = "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign";

/// rustls reads the real clock in a handshake.
fn now() -> UnixMillis {
    UnixMillis(i64::try_from(UnixTime::now().as_secs()).unwrap() * 1000)
}

fn in_days(days: i64) -> UnixMillis {
    UnixMillis(now().0 + days * DAY_MS)
}

/// A temporary directory with a root CA in `root.pem` and `root.key`.
struct Pki(tempfile::TempDir);

impl Pki {
    fn new() -> Pki {
        let pki = Pki(tempfile::tempdir().unwrap());
        pki.root("root", "/O=Example/CN=Root", 300);
        pki
    }

    fn shell(&self, script: &str) -> String {
        let output = Command::new("bash").args(["-ec", script]).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Creates `NAME.key` unless it exists.
    fn key(&self, name: &str) {
        self.shell(&format!(
            "[ -e {name}.key ] || openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out \
             {name}.key"
        ));
    }

    fn root(&self, name: &str, subject: &str, days: u32) {
        self.key(name);
        self.shell(&format!(
            "openssl req -x509 -utf8 -multivalue-rdn -key {name}.key -subj '{subject}' -days {days} -out \
             {name}.pem"
        ));
    }

    /// Issues `NAME.pem` with the subject `CN=NAME`, valid for 100 days.
    fn issue(&self, name: &str, issuer: &str, extensions: &str) {
        self.issue_with(name, issuer, extensions, "-days 100");
    }

    fn issue_with(&self, name: &str, issuer: &str, extensions: &str, options: &str) {
        self.key(name);
        self.shell(&format!(
            "openssl req -new -key {name}.key -subj /CN={name} -out {name}.csr
             openssl x509 -req -in {name}.csr -CA {issuer}.pem -CAkey {issuer}.key -CAcreateserial {options} \
             -extfile <(echo '{extensions}') -out {name}.pem"
        ));
    }

    /// The concatenation of files, whose names are separated by spaces.
    fn read(&self, names: &str) -> Pem {
        let files = names.split(' ').flat_map(|name| Pem::read(&self.0.path().join(name)).unwrap().bytes);
        Pem::new(names, files.collect::<Vec<u8>>())
    }

    fn node(&self, ca: &str, certificate: &str, key: &str) -> Result<NodeTls> {
        NodeTls::new(&self.read(ca), &self.read(certificate), &self.read(key), now())
    }
}

fn ca_of(authority: &Authority) -> Pem {
    Pem::new("ca.pem", authority.certificate_pem())
}

fn files_of(issued: &Issued) -> (Pem, Pem) {
    (Pem::new("cert.pem", issued.certificate.as_str()), Pem::new("key.pem", issued.key.as_str()))
}

fn node_of(authority: &Authority, names: &[&str], now: UnixMillis) -> NodeTls {
    let (certificate, key) = files_of(&authority.node(names, now).unwrap());
    NodeTls::new(&ca_of(authority), &certificate, &key, now).unwrap()
}

/// Runs a handshake. Returns the subject of the client's certificate, or the messages of both sides.
fn handshake(
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    name: &'static str,
) -> std::result::Result<Option<String>, String> {
    let mut client = Connection::from(ClientConnection::new(client, name.try_into().unwrap()).unwrap());
    let mut server = Connection::from(ServerConnection::new(server).unwrap());
    let mut errors = Vec::new();
    while client.wants_write() || server.wants_write() {
        errors.extend(transfer(&mut client, &mut server, Side::Server));
        errors.extend(transfer(&mut server, &mut client, Side::Client));
    }
    if !errors.is_empty() {
        return Err(errors.join("\n"));
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    Ok(server.peer_certificates().map(|chain| subject_of(&chain[0]).unwrap()))
}

fn transfer(from: &mut Connection, to: &mut Connection, receiver: Side) -> Option<String> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut rest = bytes.as_slice();
    while !rest.is_empty() {
        to.read_tls(&mut rest).unwrap();
        if let Err(error) = to.process_new_packets() {
            return Some(explain(&error, receiver).message);
        }
    }
    None
}

/// Asserts an error with this text, and returns its message.
#[track_caller]
fn refused<T: Debug>(result: Result<T>, text: &str) -> String {
    let error = result.unwrap_err();
    assert!(error.code == Code::Tls && error.message.contains(text), "{error}");
    error.message
}
