//! Limits and timeouts for communication between the nodes of a cluster.

use super::{BATCH_BYTES_HARD_MAX, OFFSETS_BYTES_MAX};

/// The largest Raft message: the largest batch with its headers, or an append of several smaller entries.
pub const PEER_MESSAGE_BYTES_MAX: usize = BATCH_BYTES_HARD_MAX + 64 * 1024;
/// The largest frame between nodes: one such message and the others in its frame, or a snapshot of all
/// committed offsets with the transactional ids, which get half as many bytes.
pub const PEER_FRAME_BYTES_MAX: usize = OFFSETS_BYTES_MAX as usize / 2 * 3 + 2 * 1024 * 1024;
/// Raft appends are grouped into one frame up to this size. A heartbeat waits for at most one such frame: 20
/// ms at 100 Mbit/s.
pub const PEER_FRAME_BYTES: usize = 256 * 1024;
/// The most messages without records in one frame. The heartbeats of all Raft groups of a shard are sent
/// together.
pub const PEER_FRAME_MESSAGES_MAX: usize = 8 * 1024;
/// The most bytes of Raft appends queued for one link; one append is always allowed. Further appends are
/// dropped and retransmitted later. The limit is small because a node has a link to every shard of every
/// other node.
pub const PEER_QUEUE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The most messages of either kind queued for one link: a few rounds of heartbeats for 10,000 Raft groups.
pub const PEER_QUEUE_MESSAGES_MAX: usize = 64 * 1024;
/// The largest RPC request or response between nodes. It must fit in one frame.
pub const PEER_RPC_BYTES_MAX: usize = PEER_FRAME_BYTES_MAX - 16;
/// The most record bytes in one fetch from another node. The first batch may exceed it.
pub const PEER_FETCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The bytes charged for each in-flight RPC in addition to its size, so that the number of small RPCs is
/// bounded too.
pub const PEER_REQUEST_BYTES: usize = 128;
/// How long a request waits for a leader of the metadata or offsets Raft group: two election timeouts.
pub const PEER_LEADER_MS_MAX: u64 = 5_000;
/// The most unauthenticated connections on the peer port. Further connections are closed without a response.
pub const PEER_UNAUTHENTICATED_MAX: usize = 64;
/// The timeout of the peer handshake, which takes two round trips.
pub const PEER_HELLO_MS_MAX: u64 = 5_000;
/// The interval at which both ends of a link send a keepalive.
pub const PEER_KEEPALIVE_MS: u64 = 500;
/// A link is closed after this many consecutive missed keepalives. They are counted and not timed, so that a
/// core that was stalled does not drop all its links.
pub const PEER_KEEPALIVES_MISSED_MAX: u32 = 6;
/// A link without traffic for this long is closed: the two shards share no Raft group, or only quiesced ones.
pub const PEER_IDLE_MS_MAX: u64 = 60_000;
/// A shard with at most this many Raft links keeps idle ones open, so that in a small cluster the first write
/// after a pause needs no handshake.
pub const PEER_LINKS_KEPT_OPEN_MAX: usize = 16;
/// The initial backoff before reconnecting a link. It doubles with every failure.
pub const PEER_BACKOFF_MS_MIN: u64 = 50;
/// The maximum backoff. It is short so that a node that returns is reconnected quickly.
pub const PEER_BACKOFF_MS_MAX: u64 = 1_000;
/// The minimum length of the cluster secret.
pub const PEER_SECRET_BYTES_MIN: usize = 16;
/// The longest reason that a node gives when it rejects a peer's connection.
pub const PEER_REASON_BYTES_MAX: usize = 512;
/// The largest inquiry or response during the peer handshake: enough for the addresses of all nodes of the
/// largest cluster.
pub const PEER_INQUIRY_BYTES_MAX: usize = 64 << 10;
/// Backfill fetches records in chunks of this size, one at a time per shard, because an ack may have to wait
/// behind a chunk.
pub const BACKFILL_CHUNK_BYTES: usize = 256 << 10;
/// The rate at which a shard reads its stored data to detect corruption: 2.5 TB per week.
pub const SCRUB_BYTES_PER_SECOND: u64 = 4 << 20;
/// The largest segment that backfill writes. After a restart, records that are not in a completed segment are
/// fetched again.
pub const BACKFILL_SEGMENT_BYTES: u64 = 64 << 20;

const _: () = assert!(
    PEER_FRAME_MESSAGES_MAX * 64 + PEER_FRAME_BYTES + PEER_MESSAGE_BYTES_MAX < PEER_FRAME_BYTES_MAX,
    "the receiver accepts every frame that the sender can build"
);
const _: () = assert!(
    BATCH_BYTES_HARD_MAX + 1024 * 1024 < PEER_RPC_BYTES_MAX && PEER_FETCH_BYTES_MAX < BATCH_BYTES_HARD_MAX,
    "an RPC can carry the largest batch with its metadata"
);
