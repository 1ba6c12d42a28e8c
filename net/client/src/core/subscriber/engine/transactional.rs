//! The offsets that a subscriber commits through a producer's transaction.

use super::{PartId, SubscriberEngine};
use crate::core::moment::Moment;
use crate::core::subscriber::settings::Target;
use crate::transaction::CommitError;
use flumen_model::{Code, Error, Result};
use flumen_wire::{CommitAsMemberRequest, OffsetCommit};

/// A subscriber's uncommitted positions, and its membership, with which the coordinator fences a former
/// owner.
#[derive(Clone, Debug, Default)]
pub struct ConsumedOffsets {
    subscription: String,
    member: Option<(String, i32)>,
    positions: Vec<(PartId, OffsetCommit)>,
}

impl ConsumedOffsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// An abort has no positions, so it needs no rights on them.
    pub(crate) fn request(&self, commits: bool) -> CommitAsMemberRequest {
        let (member, epoch) = self.member.clone().unwrap_or((String::new(), -1));
        let positions =
            self.positions.iter().filter(|_| commits).map(|(_, position)| position.clone()).collect();
        CommitAsMemberRequest { subscription: self.subscription.clone(), member, epoch, positions }
    }
}

impl SubscriberEngine {
    /// The offsets for a transaction that has processed all records read so far.
    pub fn consumed_offsets(&self) -> Result<ConsumedOffsets> {
        let is_manual = !self.commits.is_automatic();
        let Some(subscription) = self.settings.name.clone().filter(|_| is_manual) else {
            let message = "a transaction needs a subscriber with a name, or a consumer group member without \
                auto_commit";
            return Err(Error::new(Code::InvalidSetting, message));
        };
        let member = self.member.as_ref();
        if member.is_some_and(|member| member.has_lost_records) {
            let message =
                "the consumer group has reassigned a partition that the transaction has read; repeat it";
            return Err(Error::new(Code::RebalanceInProgress, message));
        }
        let mut positions = Vec::new();
        for (id, part) in self.parts.iter().enumerate() {
            match (part.position, part.route) {
                (Some(offset), Some((_, group))) if part.committed != Some(offset) => {
                    positions.push((
                        id,
                        OffsetCommit {
                            group,
                            offset,
                            leader_epoch: part.leader_epoch,
                            metadata: String::new(),
                        },
                    ));
                }
                (None, Some(_)) if part.first_uncommitted.is_some() => {
                    let message =
                        "a partition that the transaction has read is seeking; seek between transactions";
                    return Err(Error::new(Code::InvalidTransactionState, message));
                }
                _ => {}
            }
        }
        Ok(ConsumedOffsets {
            subscription,
            member: member.map(|member| (member.id.clone(), member.epoch)),
            positions,
        })
    }

    /// Applies the outcome of a commit. Call `step` afterwards.
    pub fn end_transaction(
        &mut self,
        outcome: &std::result::Result<ConsumedOffsets, CommitError>,
        now: Moment,
    ) {
        match outcome {
            Ok(offsets) => {
                for (id, position) in &offsets.positions {
                    let part = self
                        .parts
                        .get_mut(*id)
                        .filter(|part| part.route.is_some_and(|(_, group)| group == position.group));
                    part.into_iter().for_each(|part| part.set_committed(position.offset));
                }
            }
            Err(CommitError::Aborted(_)) => self.rewind(now),
            Err(CommitError::Unknown(_) | CommitError::Fatal(_)) => {}
        }
    }

    /// Returns to the first uncommitted record of each partition. Call `step` afterwards.
    pub fn rewind(&mut self, now: Moment) {
        self.member.iter_mut().for_each(|member| member.has_lost_records = false);
        self.commits.loss = None;
        for id in 0..self.parts.len() {
            match self.parts[id].first_uncommitted.take() {
                Some(offset) if self.may_read(id) => {
                    self.unsubscribe(id, now);
                    self.move_to(id, Target::Offset(offset), now);
                }
                // A revoked partition has nothing left to commit.
                Some(_) => self.parts[id].position = None,
                None => {}
            }
        }
    }
}
