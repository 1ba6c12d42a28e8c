//! Imports of whole files, and the hints for Kafka's names.

use super::*;

const SECURED: &str = r#"# München
node.id : 2
listeners = OUT://:9093, \
    IN://10.0.0.2:9092,TLS://:9094,CONTROLLER://:9095
advertised.listeners=in\://b2.example\:9092,OUT://out.example:19093,TLS://b2.example:9094
listener.security.protocol.map=OUT:SASL_SSL,IN:SASL_PLAINTEXT,TLS:SSL
controller.listener.names=CONTROLLER
listener.name.out.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
listener.name.out.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    user_app="hunter2"
    hunter2.x
ssl.keystore.password=hunter2
ssl.client.auth required
sasl.kerberos.principal.to.local.rules=RULE:[1:$1@$0](.*@B\\.TEST)s/@.*//,DEFAULT
authorizer.class.name=kafka.security.authorizer.AclAuthorizer
log.retention.minutes=90
log.retention.hours=1
offsets.retention.minutes=2\u0030160
broker.rack=a\
ssl.key.password=hunter2
num.io.threads=8
max.connections.per.ip.overrides=localhost:9,10.0.0.7:0
"#;

fn import(text: &str) -> Import {
    Import::parse(text.as_bytes()).unwrap()
}

fn loses_security(text: &str) -> bool {
    let Import { toml, notes } = import(text);
    let is_lost = notes.iter().any(|note| note.kind == NoteKind::Security);
    assert_eq!(LoadedConfig::from_text("file", &toml, &[]).is_err(), is_lost, "{toml}");
    is_lost
}

#[test]
fn a_secured_broker_becomes_a_valid_file_without_secrets() {
    let toml = import(SECURED).toml;
    for line in [
        r#"kafka = ["0.0.0.0:9093", "10.0.0.2:9092", "0.0.0.0:9094"]"#,
        r#"kafka_advertised = ["out.example:19093", "b2.example:9092", "b2.example:9094"]"#,
        r#"kafka_security = ["SASL_SSL", "SASL_PLAINTEXT", "SSL"]"#,
        r#"kafka_login_methods = ["PLAIN+SCRAM-SHA-512", "GSSAPI", "certificate"]"#,
        "topic.retention.ms = 5400000",
        r#"overrides = "10.0.0.7:0""#,
        r#"limits.offsets_retention_ms = "2w""#,
        "#   num.io.threads: ",
    ] {
        assert!(toml.contains(line), "{line} is not in\n{toml}");
    }
    assert!(!toml.contains("hunter2") && !loses_security(SECURED), "{toml}");
    let config = LoadedConfig::from_text("file", &toml, &[]).unwrap().config;
    assert_eq!(config.kerberos.rules.apply("app@B.TEST", "A.TEST").as_deref(), Some("app"));
}

#[test]
fn a_jaas_user_after_a_stray_backslash_is_not_printed() {
    assert!(!import("log.dirs=/data\\\n  user_bob=\"hunter2\";").toml.contains("hunter2"));
}

#[test]
fn the_notes_name_what_would_lock_out_or_admit_clients() {
    for (text, note) in [
        (format!("{SECURED}super.users=User:alice"), "kerberos_super_users: "),
        (format!("{SECURED}inter.broker.listener.name=IN"), "unless clients use 10.0.0.2:9092"),
        ("listeners=PLAINTEXT://:9092".to_owned(), "insecure: "),
        ("listeners=SASL_SSL://:9092".to_owned(), "tls_client_certificates = \"off\""),
        ("authorizer.class.name=a\nsuper.users=User:b; User:ANONYMOUS".to_owned(), "cannot be a super user"),
    ] {
        assert!(import(&text).toml.contains(note), "{note}");
    }
    assert!(!import(&format!("{SECURED}control.plane.listener.name=TLS")).toml.contains("9094"));
}

#[test]
fn encodings_and_line_ends_make_no_difference() {
    let windows = format!("\u{feff}{}", SECURED.replace('\n', "\r\n"));
    for bytes in [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.into_bytes(),
        SECURED.replace('\n', "\r").into_bytes(),
    ] {
        assert_eq!(Import::parse(&bytes).unwrap().toml, import(SECURED).toml);
    }
}

#[test]
fn invalid_text_and_escapes_are_refused_with_their_line() {
    for (bytes, message) in [
        (&b"node.id=1\n# M\xfcnchen"[..], "line 2 is not valid UTF-8"),
        (b"node.id=1\n\nlog.dirs=C:\\users", "line 3 has an invalid \\u escape"),
    ] {
        assert!(Import::parse(bytes).unwrap_err().contains(message), "{message}");
    }
}

#[test]
fn a_last_line_that_ends_in_a_backslash_is_read() {
    assert!(import("node.id=1\nlog.retention.ms=5\\").toml.contains("topic.retention.ms = 5\n"));
}

#[test]
fn security_that_cannot_be_carried_over_is_reported() {
    for line in [
        "authorizer.class.name=com.example.Authorizer",
        "allow.everyone.if.no.acl.found=TRUE",
        "listener.name.out.plain.sasl.server.callback.handler.class=com.example.Directory",
        "listener.name.out.ssl.client.auth=required",
        "sasl.enabled.mechanisms=AWS_MSK_IAM",
        "sasl.enabled.mechanisms=OAUTHBEARER",
        "listener.name.in.sasl.kerberos.principal.to.local.rules=DEFAULT",
        "ssl.principal.mapping.rules=RULE:(?<=x)//",
        "listener.security.protocol.map=",
        "listeners=",
        "listeners=TLS://:1,SSL://:2\nlistener.name.tls.ssl.principal.mapping.rules=RULE:CN=(.*)/$1/",
        "listener.name.out.plain.sasl.jaas.config=com.example.Directory required;",
        "listeners=TLS://:1,SSL://:2\nlistener.name.tls.ssl.truststore.location=partners",
    ] {
        assert!(loses_security(&format!("{SECURED}{line}")), "{line}");
    }
}

#[test]
fn no_import_deletes_records_that_kafka_keeps() {
    for line in ["log.retention.minutes=-1", "log.retention.ms=${RETENTION}", "log.cleanup.policy=compact"] {
        let toml = import(&format!("{line}\nlog.retention.hours=1")).toml;
        assert!(toml.contains("topic.retention.ms = -1"), "{toml}");
    }
}

#[test]
fn a_name_from_kafka_gets_its_equivalent_or_no_guess() {
    for (text, hint) in [
        ("offsets.retention.minutes = 5", "limits.offsets_retention_ms"),
        ("[topic]\nlog.retention.hours = 5", "`topic.retention.ms`, with a unit"),
        ("offsets.retention.check.interval.ms = 5", "lists all keys"),
        ("ssl.key.password=hunter2", "a setting of Kafka"),
        ("offsets.retention.ms = 5", "did you mean limits.offsets_retention_ms"),
        ("topic.local.retention.bytes = 5", "lists all keys"),
        ("topic.retention.hours = 5", "lists all keys"),
        ("delete.retention.ms = 5", "lists all keys"),
        ("topics.retention.ms = 5", "did you mean topic.retention.ms"),
        ("import_is_incomplete = true", "resolve the first notes"),
        ("retention.ms = 5", "did you mean topic.retention.ms"),
    ] {
        let message = LoadedConfig::from_text("file", text, &[]).unwrap_err().message;
        assert!(message.contains(hint), "{message}");
    }
}

proptest::proptest! {
    #[test]
    fn any_edit_gives_an_error_or_valid_toml(at in 0..SECURED.len(), edit in r"([\\=:#,/$u\[\n\r\x00\x1b ]|\PC){1,8}") {
        let bytes = [&SECURED.as_bytes()[..at], edit.as_bytes(), &SECURED.as_bytes()[at..]].concat();
        if let Ok(import) = Import::parse(&bytes) {
            assert!(crate::file::entries("file", &import.toml).is_ok() && !import.toml.contains('\x1b'));
        }
    }
}

#[test]
fn host_names_and_broker_ids_give_files_that_form_a_cluster() {
    for broker in 0..3 {
        let toml = import(&format!("broker.id={broker}\nlisteners=PLAINTEXT://b{broker}.example:9092")).toml;
        let members = "1=127.0.0.1:9700,2=127.0.0.1:9701,3=127.0.0.1:9702";
        let whole = format!("peer = \"127.0.0.1:970{broker}\"\ninitial_cluster = \"{members}\"\n{toml}");
        let config = LoadedConfig::from_text("file", &whole, &[]).unwrap().config;
        assert_eq!(config.number().map(|node| node.0), Some(broker + 1));
        assert!(
            toml.contains(&format!("b{broker}.example:9092")) && toml.contains("binds no host name"),
            "{toml}"
        );
    }
}

#[test]
fn one_replica_by_default_gets_a_note() {
    let has_note =
        |factor| import(&format!("default.replication.factor={factor}")).toml.contains("one replica");
    assert_eq!([1, 3].map(has_note), [true, false]);
}
