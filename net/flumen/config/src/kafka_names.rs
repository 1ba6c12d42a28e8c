//! The table of Kafka's broker settings. `flumen config import`, the hints for unknown keys and
//! `docs/reference/kafka-settings.md` all use it.

use Equivalent::{Key, Listener, Login, Missing, Only, Scaled, Step, Unnecessary};

/// What takes the place of one of Kafka's settings.
#[derive(Clone, Copy)]
pub(crate) enum Equivalent {
    /// This key, with the same value.
    Key(&'static str),
    /// This key, with the value times a factor.
    Scaled(&'static str, i64),
    /// This key, which decides who logs in.
    Login(&'static str),
    /// This key, which has an entry for each listener.
    Listener(&'static str),
    /// A security setting whose effect is built in for these values only, and the advice for others.
    Only(&'static [&'static str], &'static str),
    /// Something that the operator must do.
    Step(&'static str),
    Missing(&'static str),
    Unnecessary(&'static str),
}

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const AUTHORIZERS: &[&str] = &[
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];
const PRINCIPAL_BUILDERS: &[&str] =
    &["org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"];
const TOKEN_VALIDATORS: &[&str] = &[
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
];

/// The first match applies. Of several names for one key, Kafka prefers the later one.
const TABLE: &[(&[&str], Equivalent)] = &[
    // Kafka's ids often start at 0. One that contradicts `initial_cluster` keeps the cluster from forming.
    (
        &["broker.id", "node.id"],
        Step(
            "leave it out, because a node finds its id by its peer address in initial_cluster; if that has host \
             names, set node to the id of this node's entry",
        ),
    ),
    (&["broker.rack"], Key("rack")),
    (&["log.dir", "log.dirs"], Key("data")),
    (&["listeners"], Listener("kafka")),
    (&["advertised.listeners"], Listener("kafka_advertised")),
    (&["listener.security.protocol.map"], Listener("kafka_security")),
    (&["sasl.enabled.mechanisms", "ssl.client.auth"], Listener("kafka_login_methods")),
    (&["num.partitions"], Key("default_partitions")),
    (&["default.replication.factor"], Key("default_replicas")),
    (&["auto.create.topics.enable"], Key("auto_create_topics")),
    (&["log.segment.bytes"], Key("segment_bytes")),
    (&["log.retention.hours"], Scaled("topic.retention.ms", HOUR_MS)),
    (&["log.retention.minutes"], Scaled("topic.retention.ms", MINUTE_MS)),
    (&["log.retention.ms"], Key("topic.retention.ms")),
    (&["log.retention.bytes"], Key("topic.retention.bytes")),
    (&["log.roll.hours"], Scaled("topic.segment.ms", HOUR_MS)),
    (&["log.roll.ms"], Key("topic.segment.ms")),
    (&["log.cleanup.policy"], Key("topic.cleanup.policy")),
    (&["min.insync.replicas"], Key("topic.min.insync.replicas")),
    (&["log.message.timestamp.type"], Key("topic.message.timestamp.type")),
    (&["log.message.timestamp.after.max.ms"], Key("topic.message.timestamp.after.max.ms")),
    (&["log.message.timestamp.before.max.ms"], Key("topic.message.timestamp.before.max.ms")),
    (&["message.max.bytes"], Key("limits.batch_bytes_max")),
    (&["fetch.max.bytes"], Key("limits.fetch_bytes_max")),
    (&["offsets.retention.minutes"], Scaled("limits.offsets_retention_ms", MINUTE_MS)),
    (&["group.initial.rebalance.delay.ms"], Key("limits.group_initial_rebalance_delay_ms")),
    (&["group.min.session.timeout.ms"], Key("limits.group_session_ms_min")),
    (&["group.max.session.timeout.ms"], Key("limits.group_session_ms_max")),
    (&["transaction.max.timeout.ms"], Key("limits.transaction_timeout_ms_max")),
    (&["transactional.id.expiration.ms"], Key("limits.transactional_id_retention_ms")),
    (&["producer.id.expiration.ms"], Key("limits.producer_id_retention_ms")),
    (&["log.cleaner.io.max.bytes.per.second"], Key("limits.compaction_bytes_per_second")),
    (&["max.connections"], Key("limits.connections_max")),
    (&["max.connections.per.ip"], Key("limits.connections_per_address_max")),
    (&["max.connections.per.ip.overrides"], Key("limits.connections_per_address_overrides")),
    (&["connections.max.idle.ms"], Key("limits.idle_ms_max")),
    (&["connections.max.reauth.ms"], Login("session_lifetime_ms")),
    (&["ssl.principal.mapping.rules"], Login("tls_principal_rules")),
    (&["sasl.kerberos.service.name"], Login("kerberos_service")),
    (&["sasl.kerberos.principal.to.local.rules"], Login("kerberos_principal_rules")),
    (&["sasl.oauthbearer.jwks.endpoint.url"], Login("oauth_jwks")),
    (&["sasl.oauthbearer.expected.issuer"], Login("oauth_issuer")),
    (&["sasl.oauthbearer.expected.audience"], Login("oauth_audience")),
    (&["sasl.oauthbearer.sub.claim.name"], Login("oauth_principal_claim")),
    (&["authorizer.class.name"], Only(AUTHORIZERS, "only Kafka's own ACLs are built in")),
    (
        &["allow.everyone.if.no.acl.found"],
        Only(&["false"], "Flumen denies what no ACL allows; add ACLs for the other topics and groups"),
    ),
    (
        &["principal.builder.class"],
        Only(
            PRINCIPAL_BUILDERS,
            "a node runs no Java classes; use tls_principal_rules or kerberos_principal_rules",
        ),
    ),
    (
        &["sasl.server.callback.handler.class"],
        Only(TOKEN_VALIDATORS, "a node runs no Java classes; use its own users, Kerberos or OAuth"),
    ),
    (
        &["delegation.token.secret.key", "delegation.token.master.key"],
        Only(&[], "delegation tokens are not supported; use a keytab or SCRAM"),
    ),
    (&["ssl.engine.factory.class", "security.providers"], Only(&[], "a node runs no Java classes")),
    (&["super.users"], Step("run `flumen user promote NAME` for each administrator; brokers need no user")),
    (
        &["sasl.jaas.config"],
        Step("if it lists users, add them with `flumen user add`; its value is never printed"),
    ),
    (
        &["ssl.keystore.*", "ssl.key.password"],
        Step("convert the keystore to PEM files in the security folder; see docs/reference/certificates.md"),
    ),
    (
        &["ssl.truststore.*"],
        Step(
            "convert the truststore to a PEM file, and set tls_client_ca; see docs/reference/certificates.md",
        ),
    ),
    (
        &["zookeeper.connect", "controller.quorum.voters", "controller.quorum.bootstrap.servers"],
        Step("for a cluster, set peer and initial_cluster; see docs/deploy.md"),
    ),
    (&["replica.selector.class"], Step("run `flumen config set follower_fetch=true`")),
    (
        &["remote.log.*", "rsm.*", "rlmm.*", "log.local.retention.*"],
        Step("run `flumen tiering set`; see docs/tiering.md"),
    ),
    (
        &["log.cleaner.delete.retention.ms", "log.cleaner.min.*", "log.cleaner.max.compaction.lag.ms"],
        Step("set it on each compacted topic"),
    ),
    (&["quota.producer.default", "quota.consumer.default"], Step("run `flumen quota set`")),
    (
        &["port", "host.name", "advertised.host.name", "advertised.port"],
        Step("set kafka and kafka_advertised"),
    ),
    (&["log.cleaner.enable"], Missing("a topic with cleanup.policy=compact is always compacted")),
    (&["compression.*"], Missing("batches are stored as they arrive; compress in the producer")),
    (
        &["unclean.leader.election.enable"],
        Missing("a replica that lacks records leads only after `flumen cluster recover`"),
    ),
    (
        &["delete.topic.enable", "create.topic.policy.class.name", "alter.config.policy.class.name"],
        Missing("restrict the operation with ACLs"),
    ),
    (
        &["metric.reporters", "metrics.*", "kafka.metrics.*"],
        Missing("the setting http serves Prometheus metrics; see docs/reference/metrics.md"),
    ),
    (
        &["max.connection.creation.rate", "client.quota.callback.class"],
        Missing("only byte rates have quotas"),
    ),
    (
        &["ssl.cipher.suites", "ssl.enabled.protocols", "ssl.protocol"],
        Missing("a node uses the ciphers and TLS versions of rustls"),
    ),
    (
        &["num.*", "background.threads", "queued.max.*", "socket.*", "log.cleaner.*"],
        Unnecessary("a node runs one thread per core, and sizes its own buffers"),
    ),
    (&["log.flush.*"], Unnecessary("an ack already means an fsync")),
    (
        &[
            "log.index.*",
            "log.preallocate",
            "log.retention.check.interval.ms",
            "log.segment.delete.delay.ms",
            "log.message.format.version",
        ],
        Unnecessary("a node manages its own files"),
    ),
    (
        &[
            "process.roles",
            "controller.*",
            "control.plane.*",
            "metadata.*",
            "zookeeper.*",
            "broker.id.generation.enable",
        ],
        Unnecessary("every node can be the controller, and there is no ZooKeeper"),
    ),
    (
        &[
            "replica.*",
            "inter.broker.*",
            "security.inter.broker.protocol",
            "sasl.mechanism.*",
            "sasl.login.*",
            "ssl.endpoint.identification.algorithm",
            "controlled.shutdown.*",
            "auto.leader.rebalance.enable",
            "leader.imbalance.*",
        ],
        Unnecessary("the nodes replicate over their peer port, and move leaders by themselves"),
    ),
    (
        &["offsets.topic.*", "transaction.state.log.*", "share.coordinator.*"],
        Unnecessary("there are no internal topics"),
    ),
];

/// A setting's position in the table, and its equivalent.
pub(crate) fn lookup(name: &str) -> Option<(usize, Equivalent)> {
    let all =
        TABLE.iter().flat_map(|(names, equivalent)| names.iter().map(move |known| (known, *equivalent)));
    all.enumerate().find_map(|(position, (known, equivalent))| {
        let matches = known.strip_suffix('*').map_or(*known == name, |prefix| name.starts_with(prefix));
        matches.then_some((position, equivalent))
    })
}

/// What to do instead of using one of Kafka's broker settings; `None` for any other name.
pub fn advice_for_kafka_name(name: &str) -> Option<String> {
    lookup(name).map(|(_, equivalent)| format!("this is Kafka's name; {}", equivalent.advice()))
}

impl Equivalent {
    pub(crate) fn advice(self) -> String {
        match self {
            Key(key) | Login(key) => format!("use `{key}`"),
            Scaled(key, _) => format!("use `{key}`, with a unit, as in \"7d\""),
            Listener(key) => format!("use `{key}`, a list without listener names"),
            Only(_, advice) | Step(advice) => advice.to_owned(),
            Missing(advice) => format!("it has no equivalent: {advice}"),
            Unnecessary(reason) => format!("it is unnecessary: {reason}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTRODUCTION: &str = "# Kafka's settings

`flumen config import server.properties` applies this table; see [Migrating from Kafka](../mirroring.md#prepare).
The first matching row applies. [Settings](settings.md) describes each key.

| In `server.properties` | In Flumen |
|---|---|
";

    #[test]
    fn every_equivalent_is_a_key_and_is_on_the_reference_page() {
        let mut page = INTRODUCTION.to_owned();
        for (names, equivalent) in TABLE {
            if let Key(key) | Scaled(key, _) | Login(key) | Listener(key) = equivalent {
                assert!(crate::keys().iter().any(|known| known.path() == *key), "{key}");
            }
            page += &format!("| `{}` | {} |\n", names.join("`, `"), equivalent.advice());
        }
        crate::golden::assert_current("../../../docs/reference/kafka-settings.md", &page);
    }
}
