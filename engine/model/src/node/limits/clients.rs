//! Limits on the memory that Kafka requests and per-client metrics may take.

/// The largest Kafka request with records: Kafka's `socket.request.max.bytes`.
pub const KAFKA_FRAME_BYTES_MAX: usize = 100 * 1024 * 1024;
/// The largest Kafka request without records: enough for the assignments of a group with a thousand members.
pub const KAFKA_CONTROL_REQUEST_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The memory for the fetch sessions of one core: about 100,000 partitions. When it is used up, clients fetch
/// without a session.
pub const KAFKA_SESSION_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A decoded Kafka request may take at most this multiple of its encoded size (a partition number alone
/// decodes to 28 bytes). There is no limit on element counts, so a request may name every partition of a
/// cluster.
pub const KAFKA_DECODED_FACTOR: usize = 8;
/// The decoded size that every Kafka request is allowed, however small it is.
pub const KAFKA_DECODED_BYTES_MIN: usize = 1024 * 1024;
/// The largest decoded size of any Kafka request. Only a Produce request can be large enough to reach this
/// limit.
pub const KAFKA_DECODED_BYTES_MAX: usize =
    KAFKA_DECODED_BYTES_MIN + KAFKA_CONTROL_REQUEST_BYTES_MAX * KAFKA_DECODED_FACTOR;
/// The response bytes that one Kafka request may cause by naming a group, a resource or a partition
/// repeatedly. Further repetitions are left out of the response.
pub const KAFKA_REPEATED_BYTES_MAX: usize = 1024 * 1024;
/// The most pairs of client software name and reason under which a shard counts the connections that it
/// closed.
pub const CLOSED_NAMES_MAX: usize = 64;
/// The most consumer groups whose lag is labeled by name in metrics. Prometheus keeps a series for every
/// label value that it has seen.
pub const GROUPS_SHOWN_MAX: usize = 1000;
/// The most topics in the metrics, and the most pairs of a group and a topic.
pub const TOPICS_SHOWN_MAX: usize = 10_000;
/// The most topics that are listed for a connection, in each direction.
pub const CLIENT_TOPICS_SHOWN_MAX: usize = 16;
