//! What Kafka's clients, and what is shown of clients, may take of a node's memory.

/// The largest Kafka request with records: Kafka's `socket.request.max.bytes`.
pub const KAFKA_FRAME_BYTES_MAX: usize = 100 * 1024 * 1024;
/// The largest Kafka request without records: the assignments of a group of a thousand members.
pub const KAFKA_CONTROL_REQUEST_BYTES_MAX: usize = 8 * 1024 * 1024;
/// What the fetch sessions of one core remember together: some 100,000 partitions. Who finds no room goes on without.
pub const KAFKA_SESSION_BYTES_MAX: usize = 16 * 1024 * 1024;
/// What is decoded of one Kafka request takes at most so many times its bytes: a partition's number alone becomes 28. So a
/// request may name whatever it has the bytes for: every partition of a cluster.
pub const KAFKA_DECODED_FACTOR: usize = 8;
/// What is decoded of the smallest Kafka request may take so much.
pub const KAFKA_DECODED_BYTES_MIN: usize = 1024 * 1024;
/// What is decoded of the largest one may take so much. Only a Produce request can be large enough to reach this limit.
pub const KAFKA_DECODED_BYTES_MAX: usize =
    KAFKA_DECODED_BYTES_MIN + KAFKA_CONTROL_REQUEST_BYTES_MAX * KAFKA_DECODED_FACTOR;
/// The response bytes that one Kafka request may cause by naming a group, a resource or a partition repeatedly. Further repetitions
/// are left out of the response.
pub const KAFKA_REPEATED_BYTES_MAX: usize = 1024 * 1024;
/// Names of clients' software, with the reason, under which a shard counts the connections that it ended.
pub const CLOSED_NAMES_MAX: usize = 64;
/// Consumer groups whose lag is shown by name in metrics; Prometheus keeps a series for each name that it ever saw.
pub const GROUPS_SHOWN_MAX: usize = 1000;
