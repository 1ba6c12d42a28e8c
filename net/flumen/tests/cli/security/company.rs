//! Nodes with a company's client CA, mapping rules and revocation lists, and their health checks.

use super::admin::{run_as, words};
use crate::common::security::{SecuredCluster, SecuredNode, SecurityFiles};
use crate::common::{assert_output, output_text, until};
use flumen_client::blocking::RawConnection;
use flumen_client::{Security, Settings};
use flumen_wire::PingRequest;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// A CA that is run with openssl.
struct ClientCa(tempfile::TempDir);

impl ClientCa {
    fn new() -> ClientCa {
        let ca = ClientCa(tempfile::tempdir().unwrap());
        ca.shell(&format!(
            r"openssl req -x509 {NEW_KEY} -subj /CN=Clients -keyout ca.key -out ca.pem; touch index; echo 01 >number
              printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\ndefault_md=sha256\ncrlnumber=number\ncertificate=ca.pem\nprivate_key=ca.key\n' >ca.cnf
              openssl ca -config ca.cnf -gencrl -crldays 1 -out crl.pem"
        ));
        ca
    }

    fn shell(&self, script: &str) {
        let output = Command::new("bash").args(["-ec", script]).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{}", output_text(&output));
    }

    fn start(&self, more: &[&str]) -> SecuredNode {
        let path = self.0.path().display();
        SecuredNode::start_with(
            &[&[&*format!("tls_client_ca={path}/ca.pem"), &format!("tls_crl={path}/crl.pem")], more].concat(),
        )
    }

    fn client(&self, files: &SecurityFiles, name: &str, subject: &str, names: &str) -> PathBuf {
        files.run("cert", &["--client", name]);
        self.shell(&format!(
            "openssl req -new {NEW_KEY} -subj '{subject}' -keyout {0}/key.pem |
             openssl x509 -req -CA ca.pem -CAkey ca.key -CAcreateserial -extfile <(echo subjectAltName={names}) -out {0}/cert.pem",
            files.client(name).display()
        ));
        files.client(name)
    }
}

#[test]
fn a_revocation_closes_open_connections_and_a_bad_list_changes_nothing() {
    let ca = ClientCa::new();
    let SecuredNode { node, files } = ca.start(&["log_level=off,flumen_access::audit=off"]);
    let folders = ["stolen", "kept"].map(|name| ca.client(&files, name, "/CN=app", "DNS:a"));
    let connect = |folder: &PathBuf| {
        RawConnection::connect_secure(
            &node.addr.to_string(),
            None,
            &Settings::default(),
            &Security::from_file(folder).unwrap(),
        )
    };
    files.run("cert", &["--client", "app"]);
    assert!(connect(&files.client("app")).is_err(), "the CA of the nodes admits no client");
    let [mut stolen, mut kept] = folders.each_ref().map(|folder| connect(folder).unwrap());
    ca.shell(&format!(
        "openssl ca -config ca.cnf -revoke {}/cert.pem; openssl ca -config ca.cnf -gencrl -crlsec 1 -out \
         crl.pem",
        folders[0].display()
    ));
    until("the connection is closed", || stolen.call(&PingRequest {}).is_err());
    until("the list is outdated", || {
        output_text(&node.run(&["cluster", "check"])).contains("due for an update")
    });
    ca.shell("rm crl.pem");
    until("a restart is refused", || !node.run(&words("cluster check --restart")).status.success());
    assert_output(&node.run(&["security", "status"]), 0, "crl.pem");
    assert!(
        connect(&folders[0]).is_err() && connect(&folders[1]).is_ok() && kept.call(&PingRequest {}).is_ok()
    );
    let log = node.terminate().2;
    for (event, detail) in
        [("accepted login", "User:CN=app"), ("closed connection", "revoked"), ("refused login", "revoked")]
    {
        assert!(log.lines().any(|line| line.contains(event) && line.contains(detail)), "{event}: {log}");
    }
}

#[test]
fn rules_and_uris_name_the_user_and_a_deny_follows_them() {
    let ca = ClientCa::new();
    let rules = r"tls_principal_rules=RULE:^CN=(.*),O=Example$/$1/L,RULE:spiffe:\/\/example\/(.*)/$1/";
    let SecuredNode { node, files } = &ca.start(&[rules, "tls_principal_source=uri"]);
    node.ok(&words("topic create t"));
    node.ok(&words("acl add --user billing --user mesh --produce t"));
    let clients = [
        ca.client(files, "subject", "/O=Example/CN=Billing", "DNS:a"),
        ca.client(files, "uri", "/", "critical,URI:spiffe://example/mesh"),
        ca.client(files, "unmapped", "/CN=billing", "DNS:a"),
        ca.client(
            files,
            "ambiguous",
            "/O=Example/CN=Billing",
            "URI:spiffe://example/mesh,URI:spiffe://example/b",
        ),
    ];
    let codes = || clients.each_ref().map(|folder| run_as(node, folder, "produce t").status.code().unwrap());
    assert_eq!(codes(), [0, 0, 77, 77]);
    node.ok(&[
        "acl",
        "add",
        "--deny",
        "--topic=t",
        "--operation=All",
        "--user",
        "subject=O = Example, CN = Billing",
    ]);
    assert_eq!(codes(), [77, 0, 77, 77]);
    node.ok(&words(&format!(
        "acl add --deny --topic t --operation All --certificate {}/cert.pem",
        clients[1].display()
    )));
    assert_eq!(codes(), [77; 4]);
}

#[test]
fn a_mapped_certificate_is_a_super_user_only_if_it_is_listed() {
    let ca = ClientCa::new();
    let rules = r"tls_principal_rules=RULE:^CN=(.*),O=.*$/$1/,DEFAULT";
    let SecuredNode { node, files } = &ca.start(&[rules, "tls_super_users=CN=ann,O=Ops;CN=admin,O=Ops"]);
    node.ok(&words("user promote CN=backup"));
    let log_in = |name, subject| run_as(node, &ca.client(files, name, subject, "DNS:a"), "user list");
    assert_output(&log_in("listed", "/O=Ops/CN=admin"), 0, "admin");
    assert_output(&log_in("unmapped", "/CN=backup"), 0, "admin");
    assert_output(&log_in("unlisted", "/O=Guests/CN=admin"), 77, "tls_super_users");

    let both = files.admin().join("both.toml");
    let password = fs::read_to_string(files.admin().join("client.toml")).unwrap();
    fs::write(&both, password + "certificate = '../unlisted/cert.pem'\nkey = '../unlisted/key.pem'\n")
        .unwrap();
    assert_output(&run_as(node, &both, "user list"), 0, "admin");
}

#[test]
fn the_settings_choose_among_a_password_a_certificate_and_both() {
    for (settings, expected) in [
        ("tls_client_certificates=off", [0, 77, 0]),
        ("tls_client_certificates=required", [77, 0, 0]),
        ("tls_client_certificates=required login_methods=scram-sha-256", [77, 77, 0]),
        ("login_methods=certificate,PLAIN", [77, 0, 77]),
    ] {
        let SecuredNode { node, files } = &SecuredNode::start_with(&words(settings));
        files.run("cert", &["--client", "app"]);
        let password = files.admin().join("client.toml");
        let both = files.admin().join("both.toml");
        fs::write(
            &both,
            fs::read_to_string(&password).unwrap()
                + "certificate = '../app/cert.pem'\nkey = '../app/key.pem'\n",
        )
        .unwrap();
        let codes = [password, files.client("app"), both]
            .map(|path| run_as(node, &path, "topic list").status.code().unwrap());
        assert_eq!(codes, expected, "{settings}");
        assert_output(&run_as(node, &node.data.join("local-admin"), "user list"), 0, "admin");
    }
}

#[test]
fn the_health_check_names_a_refused_login_an_expiry_and_unusable_files() {
    let SecuredCluster { cluster, files } = &mut SecuredCluster::start(&[]);
    let node = cluster.node(1);
    node.ok(&words("topic create t --partitions 3"));
    let says = |ok, text: &str| {
        until(text, || {
            let output = node.run(&words("cluster check --restart 2"));
            output.status.success() == ok && output_text(&output).contains(text)
        })
    };
    files.run("cert", &["--host", "127.0.0.1", "--days", "5"]);
    says(true, "node 3 has a certificate that expires on");
    let local = output_text(&run_as(node, &node.data.join("local-admin"), "cluster check"));
    assert!(
        local.contains("node 2 refuses this login")
            && !local.contains("serves")
            && !local.contains("respond"),
        "{local}"
    );
    for name in ["key.pem", "peer-secret", "admin-verifiers"] {
        let path = files.node().join(name);
        let saved = fs::read(files.node().join(name)).unwrap();
        fs::write(&path, "").unwrap();
        says(false, name);
        fs::write(&path, saved).unwrap();
        says(true, "expires");
    }
    let log = cluster.take(1).terminate().2;
    assert!(log.contains("accepted login principal=\"Node:2\""), "{log}");
}

#[test]
fn a_revoked_node_loses_its_open_links() {
    let ca = ClientCa::new();
    let SecuredCluster { cluster, files } = &mut SecuredCluster::start(&[]);
    let publish = "openssl ca -config ca.cnf -gencrl -crldays 1 -out crl.pem";
    files.run("cert", &["--host", "stolen"]);
    ca.shell(&format!("cp {0}/ca.pem .; cp {0}/ca-key.pem ca.key; {publish}", files.dir().display()));
    (1..=3).for_each(|id| cluster.take(id).kill());
    cluster.start_nodes(&[1, 2], &[&files.setting(), &format!("tls_crl={}/crl.pem", ca.0.path().display())]);
    cluster.start_nodes(&[3], &[&format!("security={}", files.client("stolen").display())]);
    let check = || run_as(cluster.node(1), &files.admin(), "cluster check");
    until("the cluster is healthy", || check().status.success());
    assert!(output_text(&check()).contains("tls_crl differs between nodes 1 and 3"));
    ca.shell(&format!(
        "openssl ca -config ca.cnf -revoke {}/cert.pem; {publish}",
        files.client("stolen").display()
    ));
    until("node 3 is cut off", || output_text(&check()).contains("node 3 is offline"));
}
