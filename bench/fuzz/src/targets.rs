//! Every target by name. A new parser of outside bytes, or of a file that may be damaged, gets its row here.

mod log;
mod machines;
#[cfg(feature = "node")]
mod node;
mod recovery;

pub(crate) use log::on_core;
pub(crate) use machines::{TOPIC_BITS, bootstrapped, cluster, members, single_node};
pub use recovery::{EDIT_BYTES, files as recovery_files};

use crate::checksums;

/// Something that must stand any bytes.
pub struct Target {
    /// Its name, and its corpus folder's.
    pub name: &'static str,
    /// Runs it; panics when a promise is broken.
    pub run: fn(&[u8]),
    /// Puts checksums right.
    pub fix_checksums: fn(&mut [u8]),
    /// Memory that it may take for any input, in bytes. Beyond it, [`MEMORY_PER_BYTE`].
    memory_base: usize,
}

/// Memory that a target may take for each byte of input: what is decoded is larger than its bytes, by a factor.
const MEMORY_PER_BYTE: usize = 64;
/// What a parser may take for itself.
const PARSER_MEMORY: usize = 256 * 1024;
/// What opens compressed records takes windows and tables beside a bounded output: most for an old LZ4 frame, whose
/// blocks have 8 MiB, and two are held.
const CODEC_MEMORY: usize = 18 << 20;
/// What runs a simulated machine, or places ten thousand partitions.
const MACHINE_MEMORY: usize = 256 << 20;

impl Target {
    /// The most memory that an input of `len` bytes may make it take.
    pub fn memory_max(&self, len: usize) -> usize {
        self.memory_base + len * MEMORY_PER_BYTE
    }
}

const fn target(name: &'static str, run: fn(&[u8])) -> Target {
    Target { name, run, fix_checksums: |_| (), memory_base: PARSER_MEMORY }
}

/// All of them.
pub static TARGETS: &[Target] = &[
    // Strangers.
    target("frame", flumen_wire::fuzz_targets::frame),
    target("request", flumen_wire::fuzz_targets::request),
    target("reply", flumen_wire::fuzz_targets::reply),
    target("kafka_frame", flumen_kafka::fuzz_targets::kafka_frame),
    target("kafka_request", flumen_kafka::fuzz_targets::kafka_request),
    Target { fix_checksums: checksums::batch, ..target("batch", flumen_model::fuzz_targets::batch) },
    Target {
        fix_checksums: checksums::batch,
        memory_base: CODEC_MEMORY,
        ..target("records", flumen_model::fuzz_targets::records)
    },
    #[cfg(feature = "node")]
    Target { memory_base: MACHINE_MEMORY, ..target("kafka_node", node::kafka_node) },
    // Other nodes.
    target("raft_message", flumen_replication::fuzz_targets::raft_message),
    Target {
        fix_checksums: checksums::peer_frame,
        ..target("peer_frame", flumen_peers::fuzz_targets::peer_frame)
    },
    target("peer_greeting", flumen_peers::fuzz_targets::peer_greeting),
    target("node_request", flumen_cores::fuzz_targets::node_request),
    target("node_answer", flumen_cores::fuzz_targets::node_answer),
    // State machines.
    target("settings", flumen_model::fuzz_targets::settings),
    Target { memory_base: MACHINE_MEMORY, ..target("metadata_command", machines::metadata_command) },
    target("metadata_snapshot", machines::metadata_snapshot),
    target("positions_command", machines::offsets_command),
    target("positions_snapshot", machines::offsets_snapshot),
    target("producers", machines::producers),
    target("share_command", machines::share_command),
    target("partition_snapshot", machines::partition_snapshot),
    target("raft_conf", machines::raft_conf),
    target("group_state", machines::group_state),
    // Files.
    Target { fix_checksums: checksums::journal, ..target("journal", log::journal) },
    target("segment_state", flumen_log::segment::fuzz_state),
    target("segment_index", flumen_log::segment::fuzz_index),
    Target {
        fix_checksums: checksums::superblock,
        memory_base: MACHINE_MEMORY,
        ..target("superblock", log::superblock)
    },
    Target { memory_base: MACHINE_MEMORY, ..target("recovery", recovery::recovery) },
];

/// The target of a name.
pub fn by_name(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}
