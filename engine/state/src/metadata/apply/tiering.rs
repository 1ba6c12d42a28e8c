//! The application of changes to tiered storage, and the rules for the settings of tiered topics.

use super::invalid;
use crate::metadata::{Metadata, Outcome, TieringChange, Topic};
use crate::tiered::{ClaimState, StoreClaim};
use flumen_model::node::features::Feature;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, Result, TopicId};
use std::sync::Arc;

impl Metadata {
    pub(super) fn change_tiering(&mut self, change: &TieringChange) -> Result<Outcome> {
        let mut tiering = self.tables.tiering.as_deref().cloned().unwrap_or_default();
        match change {
            TieringChange::SetStore(url, marker) => {
                if let Some(topic) = tiering.topics.values().next().filter(|_| tiering.marker != *marker) {
                    return Err(invalid(format!(
                        "topic {topic} may have objects in {}, so only the options of that URL can change",
                        tiering.url
                    )));
                }
                if !tiering.is_at(url) && tiering.claim.tag().is_some() {
                    tiering.claim.state = ClaimState::Starting;
                    tiering.claim.changes = tiering.claim.changes.wrapping_add(1);
                }
                tiering.url = url.clone();
                tiering.marker = *marker;
            }
            TieringChange::Claim(claim) => {
                if self.tables.tiering.is_none() || claim.changes != tiering.claim.changes {
                    return Ok(Outcome::Unchanged);
                }
                tiering.claim = StoreClaim { changes: claim.changes.wrapping_add(1), ..claim.clone() };
                self.tables_mut().features |= Feature::StoreClaims.bit();
            }
            TieringChange::Purged(topic) => {
                if self.tables.topics.get(topic).is_some() || tiering.topics.remove(topic).is_none() {
                    return Ok(Outcome::Unchanged);
                }
            }
            TieringChange::Restore(create, marker, epoch_base) => {
                let id = TopicId::from_random(create.id_bits);
                if tiering.marker != *marker || tiering.topics.contains_key(&id) {
                    return Err(invalid(
                        "the store or the topic has changed during the restore; run it again",
                    ));
                }
                self.create_topic(create, None)?;
                let mut topic = Topic::clone(self.topic(id)?);
                topic.partitions.iter_mut().for_each(|partition| partition.leader_epoch_base = *epoch_base);
                return Ok(self.put(topic));
            }
        }
        let tables = self.tables_mut();
        tables.tiering = Some(Arc::new(tiering));
        tables.features |= Feature::Tiering.bit();
        Ok(Outcome::SettingsChanged)
    }

    /// Checks the settings that a new or an existing topic is about to get.
    pub(super) fn check_tiering(&self, old: Option<&Topic>, new: &TopicSettings) -> Result<()> {
        let tiering = self.tables.tiering.as_ref();
        let was_tiered = old.zip(tiering).is_some_and(|(old, tiering)| tiering.topics.contains_key(&old.id));
        let old = old.map_or(new, |old| &old.settings);
        let message = if !was_tiered && !new.is_tiered() {
            return Ok(());
        } else if old.names_compact() || new.names_compact() {
            "a topic cannot be both compacted and tiered, at the same time or in turn; use a separate topic"
        } else if old.is_queue() || new.is_queue() {
            "a topic cannot be both a queue and tiered; read a tiered topic with a share group instead"
        } else if tiering.is_none() {
            "remote.storage.enable needs an object store; run `flumen tiering set URL` first"
        } else if old.is_tiered() && !new.is_tiered() && !new.deletes_remote_records() {
            "turning remote.storage.enable off deletes the records that are only in the object store; also \
             set remote.log.delete.on.disable=true, or pause the uploads with remote.log.copy.disable=true"
        } else {
            return Ok(());
        };
        Err(Error::new(Code::InvalidSetting, message))
    }
}
