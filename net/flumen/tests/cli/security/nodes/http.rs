//! Tests of the HTTP port of a node with security, and of certificate renewal, which its metrics show.

use super::migration::Load;
use crate::common::security::{SecuredCluster, SecuredNode, SecurityFiles};
use crate::common::{numbers, output_text, send_signal, sorted, until};
use base64::Engine;
use flumen_client::blocking::RawConnection;
use flumen_client::{Security, Settings};
use flumen_model::UnixMillis;
use flumen_sasl::TestIssuer;
use flumen_tls::rustls::{ClientConnection, StreamOwned};
use flumen_tls::{Pem, client_config};
use flumen_wire::StatusRequest;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

const HTTP: &str = "http=127.0.0.1:0";
const NODE_EXPIRY: &str = "flumen_certificate_expiry_timestamp_seconds{certificate=\"node\"}";

fn exchange(mut stream: impl Read + Write, path: &str, headers: &str) -> (u16, String) {
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    (response.split(' ').nth(1).unwrap().parse().unwrap(), response)
}

/// The status and the whole response.
pub(super) fn get_plain(address: &str, path: &str, headers: &str) -> (u16, String) {
    exchange(TcpStream::connect(address).unwrap(), path, headers)
}

fn basic(user: &str, password: &str) -> String {
    let pair = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{}", password.trim()));
    format!("Authorization: Basic {pair}\r\n")
}

struct Https<'a> {
    address: &'a str,
    files: &'a SecurityFiles,
}

impl Https<'_> {
    fn of(secured: &SecuredNode) -> Https<'_> {
        let address = secured.node.ready_line.split(' ').find_map(|word| word.strip_prefix("http=")).unwrap();
        Https { address, files: &secured.files }
    }

    /// A request with the certificate in a client's folder, or with none.
    fn get(&self, folder: Option<&Path>, path: &str, headers: &str) -> (u16, String) {
        let identity =
            folder.map(|folder| ["cert.pem", "key.pem"].map(|name| Pem::read(&folder.join(name)).unwrap()));
        let identity = identity.as_ref().map(|[certificate, key]| (certificate, key));
        let config = client_config(&Pem::read(&self.files.ca()).unwrap(), identity).unwrap();
        let connection = ClientConnection::new(config, "127.0.0.1".try_into().unwrap()).unwrap();
        exchange(StreamOwned::new(connection, TcpStream::connect(self.address).unwrap()), path, headers)
    }

    fn metric(&self, sample: &str) -> f64 {
        let (_, metrics) = self.get(None, "/metrics", &basic("admin", &self.files.admin_password()));
        let found = metrics.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
        found.unwrap_or_else(|| panic!("no {sample} in\n{metrics}")).parse().unwrap()
    }
}

#[test]
fn probes_need_no_login_and_metrics_need_tls_and_describe_on_the_cluster() {
    let secured = SecuredNode::start_with(&[HTTP]);
    let SecuredNode { node, files } = &secured;
    let https = Https::of(&secured);
    let admin = basic("admin", &files.admin_password());
    for path in ["/healthz", "/readyz", "/clusterz", "/restartz"] {
        until(path, || (get_plain(https.address, path, "").0, https.get(None, path, "").0) == (200, 200));
    }
    assert!(https.get(None, "/restartz", "").1.contains("\"warnings\":[]"), "warnings may name topics");
    assert!(https.get(None, "/restartz", &admin).1.contains("while node 1 is down"));

    let status = |folder, headers: &str| https.get(folder, "/metrics", headers).0;
    assert_eq!(get_plain(https.address, "/metrics", &admin).0, 403);
    let (anonymous, response) = https.get(None, "/metrics", "");
    assert!(anonymous == 401 && response.contains("www-authenticate: Basic"), "{response}");
    for wrong in [basic("admin", "wrong"), basic("none", ""), "Authorization: Bearer a.b.c\r\n".to_owned()] {
        assert_eq!(status(None, &wrong), 401);
    }
    assert_eq!(https.metric("flumen_login_failures_total"), 3.0);
    assert_eq!(https.metric("flumen_security_mode{mode=\"enforce\"}"), 1.0);

    node.ok(&["user", "add", "prometheus"]);
    files.run("cert", &["--client", "agent"]);
    let password = std::fs::read_to_string(files.client("prometheus").join("password")).unwrap();
    let prometheus = basic("prometheus", &password);
    let agent = files.client("agent");
    let statuses = || (status(None, &prometheus), status(Some(&agent), ""));
    until("both are known and denied", || statuses() == (403, 403));
    for user in ["prometheus", "CN=agent"] {
        node.ok(&["acl", "add", "--user", user, "--cluster", "--operation", "Describe"]);
    }
    until("both may scrape", || statuses() == (200, 200));
    node.ok(&["user", "delete", "prometheus"]);
    until("the deleted user is refused", || statuses() == (401, 200));
    node.ok(&["security", "observe"]);
    assert!(node.ok(&["status"]).contains("admits every client"));
    until("plaintext is served again", || get_plain(https.address, "/metrics", "").0 == 200);
}

#[test]
fn a_bearer_token_gets_the_metrics_if_its_user_may_describe_the_cluster() {
    let issuer = TestIssuer::new(1);
    let jwks = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(jwks.path(), issuer.jwks()).unwrap();
    let secured = SecuredNode::start_with(&[
        HTTP,
        &format!("oauth_jwks={}", jwks.path().display()),
        &format!("oauth_issuer={}", TestIssuer::ISSUER),
        &format!("oauth_audience={}", TestIssuer::AUDIENCE),
    ]);
    let https = Https::of(&secured);
    let bearer = |user, expiry| format!("Authorization: Bearer {}\r\n", issuer.token(user, expiry));
    let future = UnixMillis(100_000_000_000_000);
    let get = |headers: &str| https.get(None, "/metrics", headers);
    secured.node.ok(&["acl", "add", "--user", "agent", "--cluster", "--operation", "Describe"]);
    let valid = bearer("agent", future);
    until("the token is accepted", || get(&valid).0 == 200);
    assert!(get(&valid).1.contains("flumen_security_mode{mode=\"enforce\"} 1"));
    assert_eq!(get(&bearer("other", future)).0, 403);
    assert_eq!(get(&bearer("admin", future)).0, 401, "oauth_super_users does not list it");
    assert_eq!(get(&bearer("agent", UnixMillis(0))).0, 401);
    assert_eq!(get_plain(https.address, "/metrics", &valid).0, 403);
}

#[test]
fn a_renewal_under_load_drops_no_connection_and_a_bad_key_changes_nothing() {
    let secured = SecuredNode::start_with(&[HTTP]);
    let SecuredNode { node, files } = &secured;
    let https = Https::of(&secured);
    node.ok(&["topic", "create", "orders"]);
    let load = Load::start(&node.addr.to_string(), Some(&files.admin()), 1);
    // Unlike the producer, it would not reconnect.
    let security = Security::from_file(files.admin()).unwrap();
    let mut connection =
        RawConnection::connect_secure(&node.addr.to_string(), None, &Settings::default(), &security).unwrap();

    let first_expiry = https.metric(NODE_EXPIRY);
    files.run("cert", &["--host", "127.0.0.1", "--days", "5"]);
    send_signal(node.pid(), "HUP");
    until("the metric shows the new certificate", || https.metric(NODE_EXPIRY) < first_expiry);
    connection.call(&StatusRequest {}).unwrap();

    std::fs::write(files.node().join("key.pem"), "").unwrap();
    send_signal(node.pid(), "HUP");
    until("the metric shows the failure", || https.metric("flumen_certificate_reload_failing") == 1.0);
    connection.call(&StatusRequest {}).unwrap();

    let last = load.finish();
    let consumed = node.ok(&["consume", "orders", "--from", "start", "--to-end"]);
    assert_eq!(sorted(&consumed), sorted(&numbers(1, last)));
    let log = secured.node.terminate().2;
    for expected in ["reloaded the certificates", "is about to expire", "the previous ones stay in use"] {
        assert!(log.contains(expected), "{log}");
    }
}

#[test]
fn the_console_shows_only_what_its_user_may_see_in_every_mode() {
    let secured = SecuredNode::start_with(&[HTTP]);
    let SecuredNode { node, files } = &secured;
    let https = Https::of(&secured);
    for name in ["mine", "secret"] {
        node.ok(&["topic", "create", name]);
        node.produce(&[name], "payload\n");
        node.ok(&["group", "reset", name, "--to", "start", "--topic", name]);
    }
    files.run("cert", &["--client", "app"]);
    let grant = |rule: &[&str]| node.ok(&[&["acl", "add", "--user", "CN=app"], rule].concat());
    grant(&["--group", "*", "--operation", "Describe"]);
    grant(&["--topic", "secret", "--operation", "Read", "--host", "127.0.0.9"]);
    grant(&["--topic", "mine", "--operation", "Read"]);
    let get = |path: &str| https.get(Some(&files.client("app")), &format!("/console/api/{path}"), "");
    let admin = basic("admin", &files.admin_password());
    for mode in ["enforce", "observe"] {
        node.ok(&["security", mode]);
        until("the user reads its topic", || get("records?name=mine&from=oldest").1.contains("payload"));
        for list in ["topics", "groups"] {
            until(list, || https.get(None, &format!("/console/api/{list}"), &admin).1.contains("secret"));
            assert!(get(list).1.contains("mine") && !get(list).1.contains("secret"), "{list}");
        }
        assert!(get("topic?name=mine").1.contains("\"settings\":null"));
        let refused = [
            "cluster",
            "clients",
            "topic?name=secret",
            "topic?name=none",
            "records?name=secret&from=0",
            "group?name=secret",
        ];
        assert_eq!(refused.map(|path| get(path).0), [403, 403, 403, 403, 403, 404]);
        assert_eq!(
            [get_plain(https.address, "/console/", &admin).0, https.get(None, "/console/api/topics", "").0],
            [403, 401]
        );
    }
    grant(&["--cluster", "--operation", "Describe"]);
    until("the user sees the cluster", || get("clients").0 == 200);
    assert_eq!(get("records?name=secret&from=0").0, 403);
}

#[test]
fn the_audit_log_names_the_consoles_users_at_any_log_level_and_a_token_brings_its_groups() {
    let jwks = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&jwks, TestIssuer::new(1).jwks()).unwrap();
    let keys = format!("oauth_jwks={}", jwks.path().display());
    let oauth = [
        HTTP,
        &keys,
        "oauth_issuer=i",
        "oauth_audience=[\"a\", \"b\"]",
        "oauth_principal_prefix=sso:",
        "oauth_groups_claim=groups",
    ];
    let secured = SecuredNode::start_with(&oauth);
    for line in
        ["config set log_level=error", "topic create orders", "acl add --principal Group:ops --read orders"]
    {
        secured.node.ok(&Vec::from_iter(line.split(' ')));
    }
    let https = Https::of(&secured);
    let new = TestIssuer::new(2);
    std::fs::write(&jwks, new.jwks()).unwrap();
    let token =
        new.sign(r#"{"alg":"EdDSA"}"#, r#"{"iss":"i","aud":"b","sub":"admin","exp":9e9,"groups":["ops"]}"#);
    let read = |topic| {
        https
            .get(
                None,
                &format!("/console/api/records?from=start&name={topic}"),
                &format!("Authorization: Bearer {token}\r\n"),
            )
            .0
    };
    assert_ne!(read("orders"), 401, "a new key is not refused");
    until("the group may read", || read("orders") == 200);
    assert_eq!([read("payroll"), https.get(None, "/console/", &basic("admin", "wrong")).0], [403, 401]);
    assert_eq!(https.get(None, "/console/", "Authorization: Bearer a.b.c\r\n").0, 401);
    let log = secured.node.terminate().2;
    for words in [
        ["refused login", "peer=", "HTTP Bearer"],
        ["accepted login", "\"User:sso:admin\"", "HTTP Bearer"],
        ["read records in the console", "\"User:sso:admin\"", "orders"],
        ["denied an HTTP request", "\"User:sso:admin\"", "payroll"],
        ["refused login", "user=\"admin\"", "HTTP Basic"],
    ] {
        assert!(log.lines().any(|line| words.iter().all(|word| line.contains(word))), "{words:?}: {log}");
    }
}

#[test]
fn a_public_health_check_and_the_status_name_no_hidden_topic() {
    let SecuredCluster { cluster, files } = &mut SecuredCluster::start(&[HTTP]);
    for line in [
        "topic create secret-a --partitions 3",
        "topic create secret-b --partitions 3 --replicas 1",
        "user add monitor",
        "acl add --user monitor --cluster --operation Describe",
    ] {
        cluster.node(1).ok(&Vec::from_iter(line.split(' ')));
    }
    cluster.take(3).kill();
    let node = cluster.node(1);
    let address = node.ready_line.split(' ').find_map(|word| word.strip_prefix("http=")).unwrap();
    until("the admin sees both topics in the problems", || {
        let (_, verdict) =
            Https { address, files }.get(None, "/clusterz", &basic("admin", &files.admin_password()));
        verdict.contains("secret-a/") && verdict.contains("secret-b/")
    });
    let status = output_text(&node.run_as(Some(&files.client("monitor")), &["status", "--json"]));
    for text in [get_plain(address, "/clusterz", "").1, status] {
        assert!(text.contains("problems") && !text.contains("secret-"), "{text}");
    }
}
