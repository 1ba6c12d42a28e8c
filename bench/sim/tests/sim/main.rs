//! The simulator's integration tests, in one binary so that the node is compiled and linked once.

#![forbid(unsafe_code)]

mod cluster;
mod cluster_seeds;
mod combined;
mod compaction;
mod descriptors;
mod injected_bugs;
mod oracle;
mod sequenced;
mod single_node;
mod transactions;
