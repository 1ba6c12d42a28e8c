//! Helpers that bound the memory and CPU time of a response. A request may name millions of resources, or one
//! large resource repeatedly.

use crate::context::RequestContext;
use flumen_io::IoBackend;
use flumen_kafka::EncodedList;
use flumen_kafka::client::Encodable;
use flumen_model::node::limits::KAFKA_REPEATED_BYTES_MAX;
use std::collections::BTreeSet;

/// A handler yields after this many elements.
pub(super) const SLICE: usize = 128;

impl<B: IoBackend> RequestContext<B> {
    /// Yields once per [`SLICE`] elements.
    pub(super) async fn pace(&self, elements: usize) {
        if elements % SLICE == SLICE - 1 {
            self.server.backend().yield_now().await;
        }
    }

    /// Appends an element to a response, and returns its encoded size.
    pub(super) async fn push<T: Encodable + Default>(&self, list: &mut EncodedList<T>, element: T) -> usize {
        let bytes = list.push(&element);
        self.pace(list.count()).await;
        bytes
    }
}

/// The resources that a response has described. A repeated resource is described again until all repetitions
/// together reach [`KAFKA_REPEATED_BYTES_MAX`], and omitted after that. Record only resources that exist, so
/// that the cluster's state bounds the set.
pub(super) struct Repeats<K> {
    described: BTreeSet<K>,
    repeated_bytes: usize,
}

impl<K: Ord> Repeats<K> {
    pub(super) fn new() -> Repeats<K> {
        Repeats { described: BTreeSet::new(), repeated_bytes: 0 }
    }

    pub(super) fn allows(&self, key: &K) -> bool {
        self.repeated_bytes < KAFKA_REPEATED_BYTES_MAX || !self.described.contains(key)
    }

    pub(super) fn record(&mut self, key: K, bytes: usize) {
        if !self.described.insert(key) {
            self.repeated_bytes += bytes;
        }
    }
}
