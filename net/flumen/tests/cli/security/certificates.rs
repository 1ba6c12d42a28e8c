//! Tests of `flumen security init` and `flumen security cert`, which need no node.

use crate::common::{FLUMEN, assert_output, output_text};
use flumen_model::UnixMillis;
use flumen_model::security::ScramCredential;
use flumen_tls::issue::Authority;
use flumen_tls::{NodeTls, Pem};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Scratch {
        Scratch(tempfile::tempdir().unwrap())
    }

    /// With the directory `d` for these hosts.
    fn with_hosts(hosts: &str) -> Scratch {
        let scratch = Scratch::new();
        scratch.json(&format!("init d --hosts {hosts}"));
        scratch
    }

    /// Runs `flumen security` with arguments that are separated by spaces.
    fn run(&self, line: &str) -> Output {
        Command::new(FLUMEN).arg("security").args(line.split(' ')).current_dir(&self.0).output().unwrap()
    }

    fn json(&self, line: &str) -> serde_json::Value {
        let output = self.run(&format!("{line} --json"));
        assert!(output.status.success(), "{line}: {}", output_text(&output));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn node_tls(&self, folder: &str) -> NodeTls {
        let [ca, certificate, key] =
            ["ca.pem", "cert.pem", "key.pem"].map(|name| Pem::read(&self.path(folder).join(name)).unwrap());
        NodeTls::new(&ca, &certificate, &key, now()).unwrap()
    }

    /// Every file, with its contents.
    fn files(&self) -> BTreeMap<PathBuf, String> {
        fn walk(path: &Path) -> Vec<PathBuf> {
            match fs::read_dir(path) {
                Ok(entries) => entries.flat_map(|entry| walk(&entry.unwrap().path())).collect(),
                Err(_) => vec![path.to_owned()],
            }
        }
        walk(self.0.path())
            .into_iter()
            .map(|path| (path.clone(), fs::read_to_string(path).unwrap()))
            .collect()
    }
}

fn now() -> UnixMillis {
    UnixMillis(jiff::Timestamp::now().as_millisecond())
}

#[test]
fn init_writes_node_folders_and_an_admin_and_prints_no_secret() {
    let scratch = Scratch::new();
    let output =
        scratch.run("init d --hosts one.example,10.0.0.2,fd00::3,one.example --alt-names *.lb.example");
    assert_output(&output, 0, "--security d/one.example\n");
    for host in ["one.example", "10.0.0.2", "fd00::3"] {
        let tls = scratch.node_tls(&format!("d/{host}"));
        tls.check_names(&[host, "a.lb.example", "localhost", "127.0.0.1", "::1"]).unwrap();
        assert!(tls.check_names(&["two.example"]).is_err());
        assert_eq!(scratch.read(&format!("d/{host}/peer-secret")), scratch.read("d/peer-secret"));
        assert_eq!(
            fs::read_dir(scratch.path("d").join(host)).unwrap().count(),
            5,
            "the CA's key stays off the nodes"
        );
    }
    assert!(
        scratch.read("d/admin/client.toml").contains(r#""one.example:9644,10.0.0.2:9644,[fd00::3]:9644""#)
    );

    let password = scratch.read("d/admin/password");
    let verifiers = scratch.read("d/10.0.0.2/admin-verifiers");
    assert_eq!(verifiers.lines().count(), 2);
    for stored in verifiers.lines().map(|line| ScramCredential::from_text(line).unwrap()) {
        let password = password.trim_end().as_bytes();
        let expected = flumen_sasl::credential_from_password(
            stored.mechanism,
            password,
            &stored.salt,
            stored.iterations,
        );
        assert_eq!(stored, expected);
    }
    for (path, contents) in scratch.files() {
        let is_public = path.ends_with("ca.pem") || path.ends_with("cert.pem");
        assert!(is_public || path.metadata().unwrap().mode() & 0o077 == 0, "{path:?}");
        assert!(!output_text(&output).contains(contents.trim_end()), "{path:?}");
    }
    assert_ne!(Scratch::with_hosts("a").read("d/admin/password"), password);
}

#[test]
fn init_never_overwrites_and_a_failure_leaves_no_file() {
    let scratch = Scratch::with_hosts("a");
    fs::create_dir_all(scratch.path("e/b")).unwrap();
    fs::write(scratch.path("e/b/key.pem"), "mine").unwrap();
    let before = scratch.files();
    assert_output(&scratch.run("init d --hosts b"), 64, "flumen security cert d --host");
    assert_output(&scratch.run("init e --hosts a,b"), 64, "e/b already exists");
    // This fails after the CA's files are written.
    assert_output(&scratch.run("init line\nbreak --hosts a"), 64, "without control characters");
    assert_eq!(scratch.files(), before);
    scratch.json("init e --hosts a");
}

#[test]
fn unsafe_and_colliding_names_are_refused() {
    let scratch = Scratch::with_hosts("a");
    scratch.json("cert d --client app");
    let before = scratch.files();
    for name in ["admin", "Admin", "..", "../x", "/x", ".x", "ca.pem", "peer-secret", "x\ny", "a=b", ""] {
        for line in ["init e --hosts=b,", "cert d --host=", "cert d --client="] {
            assert_output(&scratch.run(&format!("{line}{name}")), 64, "invalid name");
        }
    }
    for (line, text) in [
        ("init e --hosts a:9092", "without a port"),
        ("init e --hosts 0.0.0.0", "wildcard address"),
        ("init e --hosts a --alt-names b:1", "without a port"),
        ("cert d --client a", "it is a node's folder"),
        ("cert d --host app", "is a client's folder"),
        ("cert d/a --host b", "is a node's folder"),
        ("cert e --host a", "pass the directory that `flumen security init` wrote"),
        ("cert d", "--client"),
    ] {
        assert_output(&scratch.run(line), 64, text);
    }
    assert_eq!(scratch.files(), before);
}

#[test]
fn a_renewal_replaces_the_key_and_keeps_names_secrets_and_group_access() {
    let scratch = Scratch::with_hosts("a");
    let added = scratch.json("cert d --host b --alt-names 10.0.0.2 --days 1");
    assert_eq!(added["expires_ms"], scratch.node_tls("d/b").certificate().not_after.0);
    for name in ["ca.pem", "peer-secret", "admin-verifiers"] {
        assert_eq!(scratch.read(&format!("d/b/{name}")), scratch.read(&format!("d/a/{name}")));
    }

    fs::write(scratch.path("d/b/peer-secret"), "rotated").unwrap();
    let key = scratch.path("d/b/key.pem");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();
    fs::hard_link(&key, scratch.path("old-key.pem")).unwrap();
    let renewed = scratch.json("cert d --host b");
    assert!(renewed["expires_ms"].as_i64() > added["expires_ms"].as_i64());
    scratch.node_tls("d/b").check_names(&["b", "10.0.0.2"]).unwrap();
    assert_ne!(
        scratch.read("d/b/key.pem"),
        scratch.read("old-key.pem"),
        "the file is replaced, not rewritten"
    );
    assert_eq!(
        (scratch.read("d/b/peer-secret").as_str(), key.metadata().unwrap().mode() & 0o777),
        ("rotated", 0o640)
    );
    assert_eq!(fs::read_dir(scratch.path("d/b")).unwrap().count(), 5);
}

#[test]
fn a_client_folder_has_a_certificate_and_settings_that_use_it() {
    let scratch = Scratch::with_hosts("b,a");
    assert_eq!(scratch.json("cert d --client app")["principal"], "User:CN=app");
    let [ca, certificate, key] =
        ["ca.pem", "cert.pem", "key.pem"].map(|name| Pem::read(&scratch.path("d/app").join(name)).unwrap());
    flumen_tls::client_config(&ca, Some((&certificate, &key))).unwrap();
    assert!(NodeTls::new(&ca, &certificate, &key, now()).is_err(), "a client cannot pose as a node");

    assert!(scratch.read("d/app/client.toml").contains("servers = \"a:9644,b:9644\""));
    let inline_key = format!("ssl.keystore.key={}\n", scratch.read("d/app/key.pem").replace('\n', "\\n"));
    assert!(scratch.read("d/app/java.properties").contains(&inline_key));
    let key_path =
        format!("ssl.key.location={}\n", scratch.path("d/app/key.pem").canonicalize().unwrap().display());
    assert!(scratch.read("d/app/librdkafka.properties").contains(&key_path));
}

#[test]
fn a_company_ca_works_with_or_without_its_key() {
    let scratch = Scratch::new();
    let company = Authority::generate(now()).unwrap();
    fs::write(scratch.path("company.pem"), company.key_pem() + &company.certificate_pem()).unwrap();

    assert_output(
        &scratch.run("init d --hosts a --ca company.pem"),
        0,
        "add cert.pem and key.pem from your CA",
    );
    for folder in ["d", "d/a", "d/admin"] {
        assert_eq!(scratch.read(&format!("{folder}/ca.pem")), company.certificate_pem(), "and never the key");
    }
    let issued = company.node(&["a"], now()).unwrap();
    fs::write(scratch.path("d/a/cert.pem"), issued.certificate).unwrap();
    fs::write(scratch.path("d/a/key.pem"), issued.key).unwrap();
    scratch.node_tls("d/a");
    assert!(scratch.json("cert d --host b")["expires_ms"].is_null());
    for line in ["cert d --host a", "cert d --client app"] {
        assert_output(&scratch.run(line), 64, "d/ca-key.pem does not exist");
    }

    scratch.json("init e --hosts a --ca company.pem --ca-key company.pem");
    scratch.json("cert e --host b");
    assert_eq!(scratch.read("e/b/ca.pem"), company.certificate_pem());
    scratch.node_tls("e/b");
}
