//! What a connection's requests have shown of its client, which decides whether closing it is safe. No I/O.

use flumen_io::Mono;
use flumen_kafka::Api;
use flumen_model::node::live::ClientFailover;
use std::cell::Cell;
use std::time::Duration;

/// The oldest version with which the client suite has shown that a disconnect does no harm.
const LIBRDKAFKA_MIN: (u32, u32) = (2, 10);
/// The default of librdkafka's `reconnect.backoff.max.ms`. Its backoff counts from its last attempt to connect, so
/// it replaces an older connection at once.
pub(super) const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The use of a connection, in the order of the care that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// It may belong to any client, so it is left alone.
    Unknown,
    Consumer,
    IdempotentProducer,
    /// A retry can duplicate or reorder its records, or it uses transactions.
    OtherProducer,
    /// Closing it would lose records without acks, release a queue worker's jobs, or fail a call to a
    /// coordinator or an admin call.
    Protected,
}

/// One connection's profile. It migrates with the connection.
#[derive(Clone, Debug)]
pub(crate) struct ClientProfile {
    role: Cell<Role>,
    connected_at: Mono,
    metadata_at: Cell<Option<Mono>>,
    /// A Metadata request waits, usually for an election. Its retry could go to the dead node.
    awaits_metadata: Cell<bool>,
    /// The connection closes in place of its next fetch.
    ends_at_next_fetch: Cell<bool>,
    has_new_batches: Cell<bool>,
}

impl ClientProfile {
    pub(crate) fn new(now: Mono) -> ClientProfile {
        ClientProfile {
            role: Cell::new(Role::Unknown),
            connected_at: now,
            metadata_at: Cell::new(None),
            awaits_metadata: Cell::new(false),
            ends_at_next_fetch: Cell::new(false),
            has_new_batches: Cell::new(false),
        }
    }

    /// Records a request other than Produce.
    #[inline]
    pub(crate) fn record_request(&self, api: Api) {
        self.awaits_metadata.set(api == Api::Metadata);
        self.raise(match api {
            Api::Fetch => Role::Consumer,
            // Clients send these to any broker, and retry them.
            Api::ApiVersions
            | Api::Metadata
            | Api::ListOffsets
            | Api::OffsetForLeaderEpoch
            | Api::FindCoordinator
            | Api::InitProducerId => Role::Unknown,
            _ => Role::Protected,
        });
    }

    /// Records a produced batch.
    #[inline]
    pub(crate) fn record_batch(&self, is_only_idempotent: bool) {
        self.has_new_batches.set(true);
        self.raise(if is_only_idempotent { Role::IdempotentProducer } else { Role::OtherProducer });
    }

    /// Whether the client has produced since the last call.
    pub(crate) fn take_new_batches(&self) -> bool {
        self.has_new_batches.take()
    }

    /// Records a Produce request with `acks=0`.
    pub(crate) fn record_unacknowledged(&self) {
        self.raise(Role::Protected);
    }

    #[inline]
    fn raise(&self, role: Role) {
        self.role.set(self.role.get().max(role));
    }

    pub(super) fn record_metadata(&self, now: Mono) {
        self.metadata_at.set(Some(now));
        self.awaits_metadata.set(false);
    }

    pub(super) fn connected_at(&self) -> Mono {
        self.connected_at
    }

    pub(super) fn has_metadata_since(&self, since: Mono) -> bool {
        self.metadata_at.get().is_some_and(|at| at >= since)
    }

    /// Whether a turn at `now` of the outage that began at `since` applies to this connection. The client of a
    /// connection from after `since` may have refreshed through another node, and must not wait to reconnect.
    pub(super) fn is_due(&self, since: Mono, now: Mono) -> bool {
        !self.has_metadata_since(since)
            && !self.awaits_metadata.get()
            && (self.connected_at < since || now.since(self.connected_at) >= RECONNECT_BACKOFF_MAX)
    }

    pub(crate) fn has_produced(&self) -> bool {
        matches!(self.role.get(), Role::IdempotentProducer | Role::OtherProducer)
    }

    /// Makes the connection of a Java consumer end at its next fetch; returns false for any other. An offset
    /// lookup may wait behind its current fetch. If that failed, it would wait for a refresh of the metadata,
    /// which can go to the dead node.
    pub(super) fn defer_disconnect(&self, software: &str) -> bool {
        self.ends_at_next_fetch.set(self.role.get() == Role::Consumer && is_java(software));
        self.ends_at_next_fetch.get()
    }

    #[inline]
    pub(super) fn take_deferred_disconnect(&self) -> bool {
        self.ends_at_next_fetch.take()
    }

    pub(super) fn is_java_producer(&self, software: &str) -> bool {
        self.has_produced() && is_java(software)
    }

    /// Whether the setting allows closing the connection of a client with this name and version.
    pub(super) fn may_disconnect(&self, mode: ClientFailover, software: &str) -> bool {
        let is_librdkafka = librdkafka_version(software) >= Some(LIBRDKAFKA_MIN);
        match (mode, self.role.get()) {
            (ClientFailover::Off, _) | (_, Role::Unknown | Role::Protected) => false,
            (ClientFailover::All | ClientFailover::Rebootstrap, _) => true,
            // Java's producer would keep waiting for the dead node. Its consumer may send its refresh there, and
            // its next rebalance or offset lookup then waits for that.
            (ClientFailover::Safe, Role::Consumer | Role::IdempotentProducer) => is_librdkafka,
            (ClientFailover::Safe, Role::OtherProducer) => false,
        }
    }
}

pub(crate) fn is_java(software: &str) -> bool {
    software.starts_with("apache-kafka-java ")
}

/// Confluent's bindings for Go and .NET send the library's version as their own. Those for Python and JavaScript
/// append it, after `-rdkafka-` and `-librdkafka-`.
fn librdkafka_version(software: &str) -> Option<(u32, u32)> {
    let (name, version) = software.split_once(' ')?;
    let version = match version.split_once("rdkafka-") {
        Some((_, appended)) => appended,
        None if ["librdkafka", "confluent-kafka-go", "confluent-kafka-dotnet"].contains(&name) => version,
        None => return None,
    };
    major_and_minor(version.trim_start_matches('v'))
}

fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const JAVA: &str = "apache-kafka-java 4.3.1";
    const PYTHON: &str = "confluent-kafka-python 2.16.0-rdkafka-2.16.0";

    /// Whether `safe` and `all` close such a connection.
    fn closes(software: &str, requests: impl Fn(&ClientProfile)) -> [bool; 2] {
        let profile = ClientProfile::new(Mono(0));
        profile.record_request(Api::Metadata);
        requests(&profile);
        assert!(!profile.may_disconnect(ClientFailover::Off, software));
        [ClientFailover::Safe, ClientFailover::All].map(|mode| profile.may_disconnect(mode, software))
    }

    #[test]
    fn by_default_only_consumers_and_idempotent_producers_of_librdkafka_are_disconnected() {
        let fetch = |profile: &ClientProfile| profile.record_request(Api::Fetch);
        for software in [JAVA, PYTHON, "librdkafka 2.10.0"] {
            assert_eq!(closes(software, fetch), [software != JAVA, true], "{software}");
            assert_eq!(closes(software, |profile| profile.record_batch(false)), [false, true]);
            assert_eq!(closes(software, |profile| profile.record_batch(true)), [software != JAVA, true]);
        }
        for software in ["", "sarama 1.45.0", "librdkafka 2.9.9", "apache-kafka-java 2.8.2", "librdkafka x"] {
            assert_eq!(closes(software, fetch), [false, true], "{software}");
        }
    }

    #[test]
    fn a_connection_stays_open_while_its_refresh_waits_and_after_it() {
        let profile = ClientProfile::new(Mono(0));
        let is_due = || profile.is_due(Mono(1), Mono(3));
        assert!(is_due());
        profile.record_request(Api::Metadata);
        assert!(!is_due());
        profile.record_metadata(Mono(2));
        assert!(!is_due());
    }

    #[test]
    fn a_binding_counts_with_the_version_of_its_librdkafka() {
        for (software, version) in [
            ("confluent-kafka-go 2.12.0", Some((2, 12))),
            ("confluent-kafka-go v2.3.0-dirty", Some((2, 3))),
            ("confluent-kafka-dotnet 2.10.1", Some((2, 10))),
            ("confluent-kafka-javascript 1.6.0-librdkafka-2.12.0", Some((2, 12))),
            ("confluent-kafka-python 2.12.0-rdkafka-2.9.0", Some((2, 9))),
            ("confluent-kafka-javascript 3.0.0", None),
        ] {
            assert_eq!(librdkafka_version(software), version, "{software}");
        }
    }

    #[test]
    fn workers_coordinators_and_producers_without_acks_are_never_disconnected() {
        assert_eq!(closes(PYTHON, |_| {}), [false, false]);
        for api in [Api::ShareFetch, Api::Heartbeat, Api::OffsetCommit, Api::EndTxn, Api::CreateTopics] {
            let requests = |profile: &ClientProfile| {
                [api, Api::Fetch].into_iter().for_each(|api| profile.record_request(api))
            };
            assert_eq!(closes(PYTHON, requests), [false, false], "{api:?}");
        }
        let without_acks = |profile: &ClientProfile| {
            profile.record_unacknowledged();
            profile.record_batch(false);
        };
        assert_eq!(closes(PYTHON, without_acks), [false, false]);
    }
}
