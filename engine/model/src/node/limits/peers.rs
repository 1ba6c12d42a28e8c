//! What the nodes of a cluster may take of each other's memory and time.

use super::{BATCH_BYTES_HARD_MAX, OFFSETS_BYTES_MAX};

/// The largest message between replicas: the largest batch and its heads, or a piece of a log with smaller ones.
pub const PEER_MESSAGE_BYTES_MAX: usize = BATCH_BYTES_HARD_MAX + 64 * 1024;
/// The largest frame between nodes: one such message and what shares its frame, or the positions of all consumer groups.
pub const PEER_FRAME_BYTES_MAX: usize = OFFSETS_BYTES_MAX as usize + 2 * 1024 * 1024;
/// Pieces of logs gather in one frame up to this size. Heartbeats wait for one such frame at most: 20 ms at 100 Mbit/s.
pub const PEER_FRAME_BYTES: usize = 256 * 1024;
/// Messages without records in one frame: heartbeats of all groups of a shard go together.
pub const PEER_FRAME_MESSAGES_MAX: usize = 8 * 1024;
/// Pieces of logs that wait for one link, in bytes; one always may. Beyond it they are lost, and sent again later: a node
/// has as many links as others have shards.
pub const PEER_QUEUE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Messages that wait for one link, of either sort: a few heartbeats of 10,000 groups.
pub const PEER_QUEUE_MESSAGES_MAX: usize = 64 * 1024;
/// The largest request of one node to another, or its answer: it fits into a frame.
pub const PEER_RPC_BYTES_MAX: usize = PEER_FRAME_BYTES_MAX - 16;
/// The most records that one fetch brings from another node, but for its first batch.
pub const PEER_FETCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// What a request to another node takes beside its bytes, while it is being done: so even small ones are bounded.
pub const PEER_REQUEST_BYTES: usize = 128;
/// How long a request waits for a leader of the cluster's metadata or consumer groups: two elections.
pub const PEER_LEADER_MS_MAX: u64 = 5_000;
/// Connections on the peers' port that have not proven yet whose they are; further ones are closed without a word.
pub const PEER_UNAUTHENTICATED_MAX: usize = 64;
/// A hello takes two round trips; slower ones are dropped.
pub const PEER_HELLO_MS_MAX: u64 = 5_000;
/// Both ends of a link give a sign of life this often.
pub const PEER_KEEPALIVE_MS: u64 = 500;
/// A link is given up when so many signs in a row did not come. Counted, not timed: a core that stood still has heard nobody.
pub const PEER_KEEPALIVES_MISSED_MAX: u32 = 6;
/// A link that has nothing to say for so long is closed: no group is shared any more.
pub const PEER_IDLE_MS_MAX: u64 = 60_000;
/// The first pause before a broken link is tried again; it doubles with every failure.
pub const PEER_BACKOFF_MS_MIN: u64 = 50;
/// The longest such pause. A node that is back must not be waited for.
pub const PEER_BACKOFF_MS_MAX: u64 = 1_000;
/// The shortest secret of a cluster.
pub const PEER_SECRET_BYTES_MIN: usize = 16;
/// The longest reason that a node gives when it turns another one away.
pub const PEER_REASON_BYTES_MAX: usize = 512;
/// The longest question or answer at the door: where all nodes of the largest cluster are.
pub const PEER_INQUIRY_BYTES_MAX: usize = 64 << 10;
/// Missing records come in pieces of this size, one at a time for each shard: an ack may have to wait for one.
pub const BACKFILL_CHUNK_BYTES: usize = 256 << 10;
/// So fast a shard reads what it has stored to look for rot: 2.5 TB a week.
pub const SCRUB_BYTES_PER_SECOND: u64 = 4 << 20;
/// Segments of missing records are no larger: a restart asks again for what is in none.
pub const BACKFILL_SEGMENT_BYTES: u64 = 64 << 20;

const _: () = assert!(
    PEER_FRAME_MESSAGES_MAX * 64 + PEER_FRAME_BYTES + PEER_MESSAGE_BYTES_MAX < PEER_FRAME_BYTES_MAX,
    "whatever gathers in a frame is taken at the other end"
);
const _: () = assert!(
    BATCH_BYTES_HARD_MAX + 1024 * 1024 < PEER_RPC_BYTES_MAX && PEER_FETCH_BYTES_MAX < BATCH_BYTES_HARD_MAX,
    "the largest batch can be asked for, and brought, with what describes it"
);
