//! The copying of a backup run. If the source loses a record of the cut before it is copied, because a node
//! has restarted or a topic was deleted, the run keeps what it has and continues with a new cut.

use super::BackupOutcome;
use super::cut::{Cut, Snapshots, current_view};
use super::destination::Destination;
use super::earlier::EarlierBackup;
use super::source::HoldingSource;
use crate::security::marker::{self, Marker};
use flumen_engine::backup::BackupSource;
use flumen_engine::metadata::MetadataView;
use flumen_engine::offsets::Offsets;
use flumen_io::IoBackend;
use flumen_log::RaftGroupState;
use flumen_model::{Code, Error, Kind, Offset, RaftGroupId, Result, UnixMillis};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const CUTS_MAX: u32 = 12;
/// The code of a run that must be discarded and repeated, because the source has deleted a half-updated topic.
pub(super) const REPEAT: Code = Code::UnknownTopic;
/// The pause before a new cut grows by this much, so that a new leader can finish its compaction.
const BACKOFF: Duration = Duration::from_millis(250);

pub(super) struct Run<'a, B: IoBackend> {
    destination: &'a Destination<'a, B>,
    source: HoldingSource<'a, B>,
    /// The partitions that the last cut has lost records of.
    outdated: BTreeSet<RaftGroupId>,
    deleted: BTreeSet<String>,
    is_history_unproven: bool,
}

impl<'a, B: IoBackend> Run<'a, B> {
    pub(super) fn new(destination: &'a Destination<'a, B>, source: &'a mut dyn BackupSource) -> Self {
        let source = HoldingSource::new(destination.backend, source, &destination.config.data);
        Run {
            destination,
            source,
            outdated: BTreeSet::new(),
            deleted: BTreeSet::new(),
            is_history_unproven: false,
        }
    }

    /// Copies the source, whose recent metadata is `view`.
    pub(super) async fn copy(mut self, view: MetadataView) -> Result<BackupOutcome> {
        let outcome = self.copy_cuts(view).await;
        self.source.hold(BTreeMap::new()).await;
        outcome.map(|outcome| BackupOutcome { deleted: self.deleted, ..outcome })
    }

    async fn copy_cuts(&mut self, mut view: MetadataView) -> Result<BackupOutcome> {
        let backend = self.destination.backend;
        let stored = EarlierBackup::read(self.destination)?;
        self.destination.check_files(&stored.view).await?;
        // A first run that has not finished may have any part of a topic.
        let keeps_topics = self.destination.is_staged() && !self.source.prunes_deleted_topics();
        let earlier = if keeps_topics { stored } else { EarlierBackup::default() };
        let mut cuts = 0;
        loop {
            self.source.hold(self.copied_ends(&view)).await;
            let moment = UnixMillis(backend.wall_ms());
            let cut = Box::pin(Cut::take(backend, &mut self.source, &view)).await?;
            let outcome = Box::pin(self.copy_cut(cut, moment, &earlier)).await?;
            cuts += 1;
            if self.outdated.is_empty() || cuts == CUTS_MAX {
                return Ok(outcome);
            }
            backend.sleep(BACKOFF * cuts).await;
            view = current_view(&mut self.source).await?;
        }
    }

    fn copied_ends(&self, view: &MetadataView) -> BTreeMap<RaftGroupId, Offset> {
        view.partitions().map(|one| (one.raft_group, self.destination.end_of(one.raft_group))).collect()
    }

    async fn copy_cut(
        &mut self,
        cut: Cut,
        moment: UnixMillis,
        earlier: &EarlierBackup,
    ) -> Result<BackupOutcome> {
        let Destination { backend, config, superblock, previous, shards } = self.destination;
        self.is_history_unproven |= !self.destination.check_history(&cut)? && previous.moment.is_some();
        let Cut { offsets, metadata, machine, partitions, .. } = cut;
        let committed = Offsets::restore(&offsets.machine)?;
        self.check_tiered(&machine.view(), &partitions)?;
        let mut alone = machine.to_standalone(superblock.directory_id, superblock.shards);
        let kept = alone.keep_deleted_topics(&earlier.view);
        earlier.require_unchanged(self.destination, &kept)?;
        let view = alone.view();
        let metadata = RaftGroupState { machine: alone.snapshot(), ..metadata };
        self.source.hold(self.copied_ends(&machine.view())).await;
        if super::is_enforcing(&view) && !self.destination.is_staged() {
            marker::store(*backend, &config.data, Some(Marker::Enforced)).await?;
        }
        shards[0].log().enable_features(view.level().directory_features()).await?;
        shards[0].store_state_machine(RaftGroupId::METADATA, &metadata).await?;
        for shard in shards {
            shard.apply_metadata(&view).await;
        }
        // A staged journal has only what this run writes to it.
        for partition in
            view.topics().filter(|topic| kept.contains_key(&topic.id)).flat_map(|topic| &topic.partitions)
        {
            shards[usize::from(partition.shard().0)].checkpoint_partial(partition.raft_group).await?;
        }
        let mut missing = Vec::new();
        let mut ends = BTreeMap::new();
        for (raft_group, snapshot) in self.plan(&view, partitions) {
            let (topic, partition) =
                view.partition(raft_group).expect("the cut has the metadata's partitions");
            let shard = &shards[usize::from(partition.shard().0)];
            if let Err(error) = async { shard.copy(raft_group, snapshot?, &mut self.source).await }.await {
                let name = format!("{}/{}", topic.name.as_str(), partition.number);
                if error.code == Code::UnknownTopic && earlier.view.topic_by_id(topic.id).is_none() {
                    self.deleted.insert(topic.name.to_string());
                }
                let error = self.partition_error(raft_group, &name, &error).await?;
                missing.push((name, error));
                ends.insert((topic.id, partition.number), shard.checkpoint_partial(raft_group).await?);
            }
            self.source.release(raft_group);
        }
        let mut offsets_alone = committed.to_standalone(moment, &ends);
        offsets_alone.keep_offsets(&earlier.offsets, |topic| kept.contains_key(&topic));
        let machine = offsets_alone.snapshot();
        shards[0].store_state_machine(RaftGroupId::OFFSETS, &RaftGroupState { machine, ..offsets }).await?;
        // An incomplete run never replaces a complete one, and with transactions it may hold half of one.
        let is_committed =
            missing.is_empty() || !(previous.is_complete() || committed.transactions().is_used());
        Ok(BackupOutcome {
            view,
            moment,
            missing,
            deleted: BTreeSet::new(),
            kept: kept.values().map(ToString::to_string).collect(),
            is_committed,
            previous: previous.moment,
            is_history_unproven: self.is_history_unproven,
        })
    }

    /// A backup only grows at its end, so one without the older tiered records cannot become a full one.
    fn check_tiered(&self, view: &MetadataView, partitions: &Snapshots) -> Result<()> {
        for log in self.destination.shards.iter().flat_map(|shard| shard.log().raft_groups()) {
            if let (Some((topic, _)), Some(Ok(snapshot))) =
                (view.partition(log.raft_group()), partitions.get(&log.raft_group()))
                && topic.settings.is_tiered()
                && snapshot.log_start < log.log_start()
            {
                let message = format!(
                    "this backup lacks older records of the tiered topic {}; pass --local-only, or back up \
                     into an empty directory",
                    topic.name
                );
                return Err(Error::new(Code::InvalidRequest, message));
            }
        }
        Ok(())
    }

    /// Announces the number of records, and orders the partitions so that the most costly holds end first.
    fn plan(
        &mut self,
        view: &MetadataView,
        partitions: Snapshots,
    ) -> Vec<(RaftGroupId, Result<RaftGroupState>)> {
        let new_records = |(id, snapshot): (&RaftGroupId, &Result<RaftGroupState>)| {
            snapshot.as_ref().map_or(0, |one| {
                one.next_offset.0.saturating_sub(self.destination.end_of(*id).max(one.log_start).0)
            })
        };
        self.source.expect_records(partitions.iter().map(new_records).fold(0, u64::saturating_add));
        let mut ordered = Vec::from_iter(partitions);
        let outdated = std::mem::take(&mut self.outdated);
        ordered.sort_by_cached_key(|(id, snapshot)| {
            let is_idle = snapshot.as_ref().is_ok_and(|one| one.next_offset <= self.destination.end_of(*id));
            let kind = view
                .partition(*id)
                .map(|(topic, _)| (!topic.settings.is_queue(), !topic.settings.is_compacted()));
            (!outdated.contains(id), kind, !is_idle)
        });
        ordered
    }

    /// The error to report for a partition. An error that affects more than this partition aborts the run.
    async fn partition_error(&mut self, raft_group: RaftGroupId, name: &str, error: &Error) -> Result<Error> {
        // The source node may have named the partition already.
        let cause = error.message.strip_prefix(&format!("partition {name}: ")).unwrap_or(&error.message);
        if error.code == Code::OffsetOutOfRange && self.source.has_given_way().await {
            let message = format!(
                "failed to copy {name}: a node was low on disk space, and deleted records that the backup \
                 needed; free space there, or run the backup with a higher --rate"
            );
            return Err(Error::new(Code::NotReady, message));
        }
        match error.kind() {
            _ if matches!(error.code, Code::OffsetOutOfRange | Code::UnknownTopic) => {
                self.outdated.insert(raft_group);
                let message = "the source keeps deleting or compacting records before they are copied; \
                    run the backup with a higher --rate";
                Ok(Error::new(Code::NotReady, message))
            }
            Kind::Corrupt | Kind::NotLeader | Kind::Retry if error.code != Code::DiskFull => {
                Ok(Error::new(error.code, cause))
            }
            _ => Err(Error::new(error.code, format!("{name}: {cause}"))),
        }
    }
}
