//! The table of fuzz targets. Every new parser of untrusted input, or of a file that may be corrupt, needs a
//! row here.

mod log;
mod machines;
#[cfg(feature = "node")]
mod node;
mod recovery;

pub(crate) use log::on_core;
pub(crate) use machines::{
    TOPIC_BITS, bootstrapped, cluster, credential, members, secured, security_init, single_node,
};
pub use recovery::{EDIT_BYTES, files as recovery_files};

use crate::checksums;

/// Code that must handle arbitrary bytes.
pub struct Target {
    /// The name of the target and of its corpus folder.
    pub name: &'static str,
    /// Runs the target; panics when an invariant is violated.
    pub run: fn(&[u8]),
    /// Repairs the checksums of a mutated input.
    pub fix_checksums: fn(&mut [u8]),
    /// Bytes of memory allowed for any input, in addition to [`MEMORY_PER_BYTE`].
    memory_base: usize,
}

/// Memory allowed per byte of input: decoded values are larger than their encoding by a bounded factor.
const MEMORY_PER_BYTE: usize = 64;
/// The base allowance of a plain parser.
const PARSER_MEMORY: usize = 256 * 1024;
/// The base allowance of decompression, which needs windows and tables besides its bounded output. A legacy
/// LZ4 frame needs most: it holds two blocks of 8 MiB.
const CODEC_MEMORY: usize = 18 << 20;
/// The base allowance of a target that runs a simulated machine or places ten thousand partitions.
const MACHINE_MEMORY: usize = 256 << 20;

impl Target {
    /// The memory limit for an input of `len` bytes.
    pub fn memory_max(&self, len: usize) -> usize {
        self.memory_base + len * MEMORY_PER_BYTE
    }
}

const fn target(name: &'static str, run: fn(&[u8])) -> Target {
    Target { name, run, fix_checksums: |_| (), memory_base: PARSER_MEMORY }
}

/// All targets.
pub static TARGETS: &[Target] = &[
    // Untrusted clients.
    target("frame", flumen_wire::fuzz_targets::frame),
    target("request", flumen_wire::fuzz_targets::request),
    target("reply", flumen_wire::fuzz_targets::reply),
    target("kafka_frame", flumen_kafka::fuzz_targets::kafka_frame),
    target("kafka_request", flumen_kafka::fuzz_targets::kafka_request),
    target("kafka_response", flumen_kafka::fuzz_targets::kafka_response),
    Target { fix_checksums: checksums::batch, ..target("batch", flumen_model::fuzz_targets::batch) },
    Target {
        fix_checksums: checksums::batch,
        memory_base: CODEC_MEMORY,
        ..target("records", flumen_engine::compaction::fuzz_records)
    },
    #[cfg(feature = "node")]
    Target { memory_base: MACHINE_MEMORY, ..target("kafka_node", node::kafka_node) },
    // Logins.
    target("sasl_plain", flumen_sasl::fuzz_targets::sasl_plain),
    target("sasl_bearer", flumen_sasl::fuzz_targets::sasl_bearer),
    target("scram_server", flumen_sasl::fuzz_targets::scram_server),
    target("scram_client", flumen_sasl::fuzz_targets::scram_client),
    target("jwt", flumen_sasl::fuzz_targets::jwt),
    target("jwks", flumen_sasl::fuzz_targets::jwks),
    target("certificate", flumen_tls::fuzz_targets::certificate),
    // Records and schemas from a registry.
    Target { memory_base: MACHINE_MEMORY, ..target("avro", flumen_schemas::fuzz_targets::avro) },
    Target { memory_base: MACHINE_MEMORY, ..target("protobuf", flumen_schemas::fuzz_targets::protobuf) },
    // Other nodes.
    target("raft_message", flumen_replication::fuzz_targets::raft_message),
    Target {
        fix_checksums: checksums::peer_frame,
        ..target("peer_frame", flumen_peers::fuzz_targets::peer_frame)
    },
    target("peer_greeting", flumen_peers::fuzz_targets::peer_greeting),
    target("node_request", flumen_rpc::fuzz_targets::node_request),
    target("node_answer", flumen_rpc::fuzz_targets::node_answer),
    // State machines.
    target("settings", flumen_model::fuzz_targets::settings),
    Target { memory_base: MACHINE_MEMORY, ..target("metadata_command", machines::metadata_command) },
    target("metadata_snapshot", machines::metadata_snapshot),
    target("positions_command", machines::offsets_command),
    target("positions_snapshot", machines::offsets_snapshot),
    target("producers", machines::producers),
    target("share_command", machines::share_command),
    Target { fix_checksums: checksums::object, ..target("object", machines::object) },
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

/// Looks a target up by name.
pub fn by_name(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}
