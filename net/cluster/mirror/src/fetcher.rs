//! A shard's fetcher. It keeps a copy for each mirrored partition that the shard leads, and carries out
//! promotions.

mod batches;
mod broker;
mod copy;
mod error;
mod pacer;
mod progress;
mod reader;

pub(crate) use batches::{AbortedProducers, next_batch, offset_of};

use crate::Context;
use copy::PartitionCopy;
use flumen_engine::Partition;
use flumen_engine::metadata::{LinkPhase, MirrorId, MirrorLink, MirrorPhase};
use flumen_io::IoBackend;
use flumen_model::{RaftGroupId, Result};
use flumen_rpc::mirror::CopyReport;
use pacer::Pacer;
use reader::SourceReader;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The journal's capacity that a promotion waits for.
const PROMOTION_BYTES: usize = 4096;

pub(crate) struct Fetcher<B: IoBackend> {
    context: Rc<Context<B>>,
    pacer: Rc<Pacer<B>>,
    copies: RefCell<BTreeMap<RaftGroupId, Rc<PartitionCopy<B>>>>,
    readers: RefCell<BTreeMap<MirrorId, Rc<SourceReader<B>>>>,
}

impl<B: IoBackend> Fetcher<B> {
    pub(crate) fn new(context: &Rc<Context<B>>) -> Self {
        Fetcher {
            context: context.clone(),
            pacer: Rc::new(Pacer::new(context)),
            copies: RefCell::default(),
            readers: RefCell::default(),
        }
    }

    /// Follows the metadata and the leaderships. Returns whether the shard has mirrored partitions.
    pub(crate) fn update(&self) -> bool {
        let shard = &self.context.shard;
        let mut old = self.copies.take();
        let view = shard.view();
        let partitions = shard.jobs().mirrors.partitions();
        if partitions.is_empty() && view.mirrors().is_empty() && self.readers.borrow().is_empty() {
            return false;
        }
        let mut copies = self.copies.borrow_mut();
        let mut readers = self.readers.borrow_mut();
        for partition in partitions.iter().filter(|partition| partition.is_serving()) {
            let Some((topic, link)) =
                view.topic_by_id(partition.topic()).and_then(|topic| Some((topic, topic.link.as_ref()?)))
            else {
                continue;
            };
            if link.phase != LinkPhase::Mirroring {
                self.promote(partition, link);
                continue;
            }
            let kept = old.remove(&partition.raft_group()).filter(|copy| copy.continues(partition, link));
            let mirror = view.mirror(link.mirror).map_or("", |mirror| &mirror.name);
            let copy = kept.unwrap_or_else(|| {
                PartitionCopy::new(&self.pacer, partition, (mirror, topic.name.as_str()), link)
            });
            copy.link.replace(link.clone());
            copies.insert(partition.raft_group(), copy);
        }
        for mirror in view.mirrors().iter().filter(|mirror| mirror.phase == MirrorPhase::Running) {
            readers.entry(mirror.id).or_insert_with(|| SourceReader::new(&self.context, mirror));
            self.pacer.look_for_producers();
        }
        readers.retain(|id, reader| {
            // After a change of the source, the next update starts another reader.
            let is_running = view.mirror(*id).is_some_and(|mirror| {
                mirror.phase == MirrorPhase::Running && mirror.source == reader.definition
            });
            reader.assign(
                copies
                    .values()
                    .filter(|copy| is_running && copy.link.borrow().mirror == *id)
                    .cloned()
                    .collect(),
            );
            is_running
        });
        shard.flush();
        !partitions.is_empty()
    }

    /// The next update repeats a promotion that fails. If the metadata already has it as complete, the
    /// partition has lost its end, or was restored from before it.
    fn promote(&self, partition: &Partition<B>, link: &MirrorLink) {
        let shard = &self.context.shard;
        let _ = shard.jobs().mirrors.with_log(partition, partition.leader_epoch().0, |log| {
            match log.state().generation <= link.generation && shard.admits(PROMOTION_BYTES) {
                true => log.promote(link.generation, link.phase != LinkPhase::Promoting, self.context.wall()),
                false => Ok(()),
            }
        });
    }

    pub(crate) fn report(&self, raft_group: RaftGroupId, accept_loss: bool) -> Result<CopyReport> {
        let partition = self.context.shard.partition(raft_group)?;
        let end = partition.readable_end()?;
        let state = self.context.shard.jobs().mirrors.committed(&partition);
        let mut report = CopyReport {
            log_start: partition.log_start(),
            end,
            has_open_transaction: partition.last_stable_offset() < end,
            promoted: state.copy_end.filter(|_| state.is_promoted).map(|end| (state.generation, end)),
            ..CopyReport::default()
        };
        if let Some(copy) = self.copies.borrow().get(&raft_group) {
            let mut progress = copy.progress.borrow_mut();
            if accept_loss {
                progress.accept_loss();
            }
            progress.describe(&mut report, self.context.now(), self.context.wall());
        }
        Ok(report)
    }
}
