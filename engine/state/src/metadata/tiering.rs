//! The cluster's object store, and the topics that may have objects in it.

use super::command::{CreateTopic, put_create, read_create};
use super::flat::{Reader, put_list, put_string};
use super::{MetadataView, ReplicationFactor};
use crate::tiered::StoreClaim;
use bytes::{BufMut, BytesMut};
use flumen_model::node::features::Feature;
use flumen_model::{Result, TopicId};
use std::collections::BTreeMap;

/// The state of tiered storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tiering {
    /// The store's URL. It has no credentials.
    pub url: String,
    /// The random part of the marker object, by which a node recognizes the store.
    pub marker: u64,
    /// The names of the topics that were ever tiered. A deleted topic stays until its objects are deleted.
    pub topics: BTreeMap<TopicId, String>,
    pub(super) claim: StoreClaim,
}

impl MetadataView {
    /// `None` until a store is set.
    pub fn tiering(&self) -> Option<&Tiering> {
        self.tables.tiering.as_deref()
    }

    /// The claim on the store. Metadata of release 0.1.2 has none until its feature is enabled.
    pub fn store_claim(&self) -> Option<&StoreClaim> {
        self.tiering().filter(|_| Feature::StoreClaims.is_in(self.features())).map(|tiering| &tiering.claim)
    }
}

impl Tiering {
    /// Whether a URL has the same bucket and path, whatever its options.
    pub fn is_at(&self, url: &str) -> bool {
        self.url.split('?').next() == url.split('?').next()
    }

    pub(super) fn put(&self, out: &mut BytesMut, features: u64) {
        put_string(out, &self.url);
        out.put_u64_le(self.marker);
        put_list(out, &Vec::from_iter(&self.topics), |out, (id, name)| {
            out.put_slice(id.0.as_bytes());
            put_string(out, name);
        });
        if Feature::StoreClaims.is_in(features) {
            self.claim.put(out);
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>, features: u64) -> Result<Tiering> {
        let url = reader.string()?.to_owned();
        let marker = reader.u64()?;
        let topics =
            reader.sorted(|reader| Ok((reader.topic_id()?, reader.string()?.to_owned())), |row| &row.0)?;
        let claim = if Feature::StoreClaims.is_in(features) {
            StoreClaim::read(reader)?
        } else {
            StoreClaim::default()
        };
        Ok(Tiering { url, marker, claim, topics: topics.into_iter().collect() })
    }
}

/// A change of tiered storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TieringChange {
    /// Sets the URL and the marker.
    SetStore(String, u64),
    /// Records that a deleted topic has no objects left. Idempotent.
    Purged(TopicId),
    /// Creates a topic whose objects are in the store with the marker. Its leader epochs start above the last
    /// field.
    Restore(Box<CreateTopic>, u64, u32),
    /// Replaces the claim on the store, unless that has changed meanwhile.
    Claim(StoreClaim),
}

impl TieringChange {
    pub(super) fn kind(&self) -> u16 {
        match self {
            TieringChange::SetStore(..) => 42,
            TieringChange::Purged(_) => 43,
            TieringChange::Restore(..) => 44,
            TieringChange::Claim(_) => 45,
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        match self {
            TieringChange::SetStore(url, marker) => {
                put_string(out, url);
                out.put_u64_le(*marker);
            }
            TieringChange::Claim(claim) => claim.put(out),
            TieringChange::Purged(topic) => out.put_slice(topic.0.as_bytes()),
            TieringChange::Restore(create, marker, epoch_base) => {
                put_create(out, create);
                if create.replication == ReplicationFactor::Cluster {
                    out.put_u16_le(create.replication.number());
                }
                out.put_u64_le(*marker);
                out.put_u32_le(*epoch_base);
            }
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>, kind: u16) -> Result<TieringChange> {
        Ok(match kind {
            42 => TieringChange::SetStore(reader.string()?.to_owned(), reader.u64()?),
            43 => TieringChange::Purged(reader.topic_id()?),
            45 => TieringChange::Claim(StoreClaim::read(reader)?),
            _ => TieringChange::Restore(Box::new(read_create(reader, 2)?), reader.u64()?, reader.u32()?),
        })
    }
}
