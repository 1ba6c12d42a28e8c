//! Handlers for the requests other than appends and fetches. Each calls the shard, one partition at a time.

use crate::ShardService;
use crate::queue_offsets::raise_to_log_start;
use bytes::Bytes;
use flumen_engine::health::HealthReport;
use flumen_engine::producers::ProducerState;
use flumen_engine::shard::CommittedRecords;
use flumen_engine::{CompactedChunk, Records, groups};
use flumen_io::IoBackend;
use flumen_model::cluster::{ReplicaReport, ReplicaReportScope};
use flumen_model::{Code, Offset, Result, UnixMillis};
use flumen_rpc::{
    CommittedEnds, CompactedRecords, DeleteRecords, DescribeGaps, DescribeHealth, DescribePartitions,
    DiskBytes, ElectPreferred, EpochEnds, EpochsAt, FetchSnapshot, ForceReconfigure, HoldRecords,
    LeaderEpochs, MissingRecords, NodeLeaderships, OffsetsByTime, OutOfSync, OutOfSyncReport,
    PartitionDescription, PollLeaderships, PreviewRetention, Producers, TransferLeadership,
};
use std::rc::Rc;

/// The core is yielded after this many items of one request.
const YIELD_EVERY: usize = 256;

impl<B: IoBackend> ShardService<B> {
    /// Handles the items of a request one by one. An error for one item does not affect the others.
    pub(crate) async fn each<Q, A>(
        &self,
        requests: Vec<Q>,
        handle: impl AsyncFn(Q) -> Result<A>,
    ) -> Result<Vec<Result<A>>> {
        let mut responses = Vec::with_capacity(requests.len());
        for request in requests {
            responses.push(handle(request).await);
            if responses.len() % YIELD_EVERY == 0 {
                self.shard.backend().yield_now().await;
            }
        }
        Ok(responses)
    }

    pub(crate) async fn offsets_by_time(
        self: Rc<Self>,
        request: OffsetsByTime,
    ) -> Result<Vec<Result<(Option<Offset>, UnixMillis)>>> {
        let look_up = |(raft_group, leader_epoch, time)| {
            let this = self.clone();
            async move {
                let partition = this.partition(raft_group, leader_epoch)?;
                let found = this.shard.visible_offset_for_time(&partition, time, request.1).await?;
                Ok((found.offset, found.timestamp))
            }
        };
        // Searches in the object store run in parallel.
        let start = |query: &(_, _, i64)| {
            let is_remote =
                query.2 >= 0 && self.shard.partition(query.0).is_ok_and(|one| one.remote().has_records());
            (*query, is_remote.then(|| self.shard.backend().spawn(look_up(*query))))
        };
        self.each(request.0.iter().map(start).collect(), async |(query, started)| match started {
            Some(search) => search.await,
            None => look_up(query).await,
        })
        .await
    }

    pub(crate) async fn epochs_at(self: Rc<Self>, request: EpochsAt) -> Result<Vec<Result<Option<u32>>>> {
        self.each(request.0, async |(raft_group, offset)| {
            self.shard.epoch_at(&self.partition(raft_group, None)?, offset).await
        })
        .await
    }

    pub(crate) async fn epoch_ends(
        self: Rc<Self>,
        request: EpochEnds,
    ) -> Result<Vec<Result<Option<(u32, Offset)>>>> {
        self.each(request.0, async |(raft_group, leader_epoch, epoch)| {
            let partition = self.partition(raft_group, leader_epoch)?;
            self.shard.epoch_end(&partition, epoch).await
        })
        .await
    }

    pub(crate) async fn committed_ends(
        self: Rc<Self>,
        request: CommittedEnds,
    ) -> Result<Vec<Result<Offset>>> {
        self.each(request.0, async |raft_group| {
            CommittedRecords::of(&self.shard, &self.shard.partition(raft_group)?).end().await
        })
        .await
    }

    pub(crate) async fn preview_retention(
        self: Rc<Self>,
        request: PreviewRetention,
    ) -> Result<Vec<Result<Offset>>> {
        self.each(request.0, async |(raft_group, bytes)| {
            Ok(self.shard.jobs().retention.log_start_at_size(&self.shard.partition(raft_group)?, bytes))
        })
        .await
    }

    pub(crate) async fn describe_gaps(
        self: Rc<Self>,
        request: DescribeGaps,
    ) -> Result<Vec<Result<Vec<(Offset, Offset)>>>> {
        let view = self.shard.view();
        self.each(request.0, async |raft_group| {
            let partition = self.shard.partition(raft_group)?;
            let link = view.topic_by_id(partition.topic()).and_then(|topic| topic.link.as_deref());
            let gaps = flumen_engine::partition::gaps_of(&partition);
            Ok(match link.filter(|link| link.phase == flumen_engine::metadata::LinkPhase::Promoted) {
                Some(link) => {
                    gaps.with_promotion(link.end_of(partition.number()), partition.high_watermark()).0
                }
                None => gaps.0,
            })
        })
        .await
    }

    pub(crate) async fn delete_records(
        self: Rc<Self>,
        request: DeleteRecords,
    ) -> Result<Vec<Result<Offset>>> {
        self.each(request.0, async |(raft_group, before)| {
            let readable = self.shard.partition(raft_group)?.high_watermark();
            self.shard.trim(raft_group, before.unwrap_or(readable)).await
        })
        .await
    }

    pub(crate) async fn leader_epochs(self: Rc<Self>, request: LeaderEpochs) -> Result<Vec<Result<u32>>> {
        let epoch = |raft_group| Ok(self.shard.partition(raft_group)?.leader_epoch().0);
        Ok(request.0.into_iter().map(epoch).collect())
    }

    pub(crate) async fn disk_bytes(self: Rc<Self>, request: DiskBytes) -> Result<Vec<Result<u64>>> {
        Ok(request.0.into_iter().map(|raft_group| Ok(self.shard.partition(raft_group)?.bytes())).collect())
    }

    pub(crate) async fn producers(
        self: Rc<Self>,
        request: Producers,
    ) -> Result<Vec<Result<Vec<ProducerState>>>> {
        let producers = |raft_group| {
            let partition = self.shard.partition(raft_group)?;
            // A follower's producer state may be stale.
            partition.readable_end().map(|_| partition.producers())
        };
        Ok(request.0.into_iter().map(producers).collect())
    }

    pub(crate) async fn describe(
        self: Rc<Self>,
        request: DescribePartitions,
    ) -> Result<Vec<Result<PartitionDescription>>> {
        let is_full = self.shard.log().is_full();
        let describe = |raft_group| {
            let partition = self.shard.partition(raft_group)?;
            Ok(PartitionDescription {
                log_start: partition.log_start(),
                high_watermark: partition.readable_end()?,
                log_end: partition.log_end(),
                bytes: partition.bytes(),
                leader_epoch: partition.leader_epoch().0,
                is_full,
                corrupt_from: partition.corruption().map(|corrupt| corrupt.from),
            })
        };
        Ok(request.0.into_iter().map(describe).collect())
    }

    pub(crate) async fn describe_health(
        self: Rc<Self>,
        request: DescribeHealth,
    ) -> Result<Vec<Result<HealthReport>>> {
        let shard = &self.shard;
        let view = self.shard.view();
        self.each(request.0, async |raft_group| {
            let deleted =
                || shard.partition_name(raft_group).error(Code::UnknownTopic, "the topic was deleted");
            let (_, placed) = view.partition(raft_group).ok_or_else(deleted)?;
            Ok(shard.partition(raft_group)?.health(placed, shard.log().is_full(), shard.node()))
        })
        .await
    }

    pub(crate) async fn fetch_snapshot(self: Rc<Self>, request: FetchSnapshot) -> Result<Bytes> {
        self.shard.jobs().catch_up.snapshot(request.0).await
    }

    pub(crate) async fn missing_records(self: Rc<Self>, request: MissingRecords) -> Result<Records> {
        self.shard.jobs().record_source.records(request.0, request.1).await
    }

    pub(crate) async fn compacted_records(
        self: Rc<Self>,
        request: CompactedRecords,
    ) -> Result<CompactedChunk> {
        match request.is_backup {
            true => {
                self.shard
                    .jobs()
                    .record_source
                    .compacted_records_for_backup(request.raft_group, request.range)
                    .await
            }
            false => {
                self.shard.jobs().record_source.compacted_records(request.raft_group, request.range).await
            }
        }
    }

    pub(crate) async fn hold_records(self: Rc<Self>, request: HoldRecords) -> Result<Option<(u64, u64)>> {
        let free = self.shard.jobs().backup_holds.hold_records(request.run, request.partitions);
        Ok(free.map(|free| (free, self.shard.log().disk_bytes())))
    }

    pub(crate) async fn transfer_leadership(self: Rc<Self>, _: TransferLeadership) -> Result<()> {
        self.shard.transfer_all_leaderships().await;
        Ok(())
    }

    pub(crate) async fn replica_report(
        self: Rc<Self>,
        request: ReplicaReportScope,
    ) -> Result<Vec<ReplicaReport>> {
        self.shard.replica_report(request).await
    }

    pub(crate) async fn elect(self: Rc<Self>, request: ElectPreferred) -> Result<Vec<Result<()>>> {
        Ok(self.shard.jobs().leaders.elect_preferred(&request.0).await)
    }

    pub(crate) async fn force_reconfigure(self: Rc<Self>, request: ForceReconfigure) -> Result<()> {
        self.shard.force_reconfigure(request.0).await
    }

    pub(crate) async fn leaderships(self: Rc<Self>, request: PollLeaderships) -> Result<NodeLeaderships> {
        Ok(self.router()?.wait_for_leaderships(request).await)
    }

    pub(crate) async fn out_of_sync(self: Rc<Self>, request: OutOfSync) -> Result<OutOfSyncReport> {
        Ok(match request {
            OutOfSync::Shard => OutOfSyncReport { version: 0, replicas: self.shard.out_of_sync().await },
            OutOfSync::Node(known) => self.router()?.wait_for_isr_report(known).await,
        })
    }

    pub(crate) async fn coordinator_request(
        self: Rc<Self>,
        request: groups::AnyGroupRequest,
    ) -> Result<groups::AnyGroupResponse> {
        self.allow_share_groups(&request)?;
        match request {
            groups::AnyGroupRequest::DeleteGroups(request) => {
                let deleted =
                    self.each(request.groups, async |group| Box::pin(self.delete_group(group)).await).await;
                deleted.map(groups::AnyGroupResponse::DeleteGroups)
            }
            groups::AnyGroupRequest::FetchOffsets(request) => {
                let group = request.group.clone();
                let mut response =
                    self.shard.require_group_coordinator()?.handle_request(request.into()).await?;
                if let groups::AnyGroupResponse::FetchOffsets(offsets) = &mut response {
                    raise_to_log_start(&*self.router()?, &self.shard.view(), &group, offsets).await;
                }
                Ok(response)
            }
            request => self.shard.require_group_coordinator()?.handle_request(request).await,
        }
    }
}
