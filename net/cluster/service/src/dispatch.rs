//! The table that maps each RPC request to its handler, in the shard service or in a role of shard 0.
//! The `reads` first wait until every acknowledged record is readable. A fetch does that itself, to save an
//! allocation.

use crate::ShardService;
use flumen_engine::Shard;
use flumen_io::IoBackend;
use flumen_model::{Code, Error};
use flumen_rpc::{AnyRequest, AnyResponse, PendingResponse, Proposal, RequestHandler};
use std::future::ready;
use std::rc::Rc;

macro_rules! dispatch {
    (
        reads { $($read_kind:ident => $read_handler:ident,)* }
        shard { $($kind:ident => $handler:ident,)* }
        $($role:ident { $($role_kind:ident => $role_handler:ident,)* })*
    ) => {
        #[inline]
        fn dispatch<B: IoBackend>(service: Rc<ShardService<B>>, request: AnyRequest) -> PendingResponse<B> {
            match request {
                AnyRequest::Append(request) => service.append(request),
                $(AnyRequest::$read_kind(request) => {
                    let shard = service.shard.clone();
                    let response = Box::pin(service.$read_handler(request));
                    let after_acks = async move {
                        shard.wait_for_acked(|_| true).await;
                        response.await
                    };
                    PendingResponse::boxed(after_acks, AnyResponse::$read_kind)
                })*
                $(AnyRequest::$kind(request) => {
                    PendingResponse::boxed(service.$handler(request), AnyResponse::$kind)
                })*
                $($(AnyRequest::$role_kind(request) => match service.$role.clone() {
                    Some(role) => {
                        PendingResponse::boxed(role.$role_handler(request), AnyResponse::$role_kind)
                    }
                    None => wrong_shard(),
                },)*)*
            }
        }
    };
}

dispatch! {
    reads {
        OffsetsByTime => offsets_by_time,
        EpochEnds => epoch_ends,
        EpochsAt => epochs_at,
        CommittedEnds => committed_ends,
        DescribeGaps => describe_gaps,
        PreviewRetention => preview_retention,
        DeleteRecords => delete_records,
        Producers => producers,
        DescribePartitions => describe,
        FetchSnapshot => fetch_snapshot,
        CountQueues => count_queues,
        CountJobs => count_jobs,
        ScanJobs => scan_jobs,
        DescribeDelivery => describe_delivery,
        MarkUnconfirmed => mark_unconfirmed,
        ReportRenewalLag => report_renewal_lag,
        MarkStarted => mark_started,
        ReleaseUnreachable => release_unreachable,
        ReadFinishedJobs => read_finished_jobs,
        StoreFinishedJobs => store_finished_jobs,
        CountShared => count_shared,
        ResetShared => reset_shared,
        Compact => compact,
        OpenTransactions => open_transactions,
    }
    shard {
        Fetch => fetch,
        CompleteFetch => complete_fetch,
        AwaitParked => await_parked,
        LeaderEpochs => leader_epochs,
        DiskBytes => disk_bytes,
        DescribeDrive => describe_drive,
        TransferLeadership => transfer_leadership,
        DescribeHealth => describe_health,
        MissingRecords => missing_records,
        CompactedRecords => compacted_records,
        HoldRecords => hold_records,
        Acquire => acquire,
        AcquireShared => acquire_shared,
        Acknowledge => acknowledge,
        LeaveQueue => leave_queue,
        CloseShareSession => close_share_session,
        ExtendLocks => extend_locks,
        AnnounceRenewal => announce_renewal,
        QuarantineWorker => quarantine_worker,
        AcknowledgeShared => acknowledge_shared,
        ReplicaReport => replica_report,
        ElectPreferred => elect,
        ForceReconfigure => force_reconfigure,
        PollLeaderships => leaderships,
        OutOfSync => out_of_sync,
        DescribeCompaction => describe_compaction,
        ExchangeDefaults => exchange_defaults,
        Groups => coordinator_request,
        JoinTransaction => join_transaction,
        WriteMarkers => write_markers,
        CheckStore => check_store,
        DescribeTiers => describe_tiers,
        RunTierTask => run_tier_task,
    }
    transactions {
        InitTransactions => init,
        AddToTransaction => add,
        StageOffsets => stage_offsets,
        EndTransaction => end,
        AbortTransaction => abort,
        FindOrphans => find_orphans,
        ListTransactions => list,
        DescribeTransaction => describe,
        FetchStableOffsets => fetch_stable_offsets,
        HoldMarkers => hold_markers,
        ReleaseMarkers => release_markers,
    }
    mirrors {
        DescribeCopies => describe_copies,
        CheckSource => check_source,
        MirrorAdmin => admin,
    }
    controller {
        AdminOperation => admin_operation,
        Reassign => reassign,
        ReaderHeartbeat => reader_heartbeat,
        CreateTopic => create_topic,
        GrowTopic => grow_topic,
        AlterTopic => alter_topic,
        DeleteTopic => delete_topic,
        NewProducer => new_producer,
        ChangeMetadata => change_metadata,
        MetadataVersion => metadata_version,
        ChangeSecurity => change_security,
    }
}

impl<B: IoBackend> RequestHandler<B> for ShardService<B> {
    fn shard(&self) -> &Rc<Shard<B>> {
        &self.shard
    }

    fn handle(self: Rc<Self>, request: AnyRequest) -> PendingResponse<B> {
        // Reads that rely on the leader lease must account for a pause of the process.
        self.shard.detect_pause();
        dispatch(self, request)
    }

    fn propose(&self, proposal: Proposal) {
        self.appender.submit(proposal);
    }

    fn close(&self) {
        self.appender.close();
        self.watches.close();
        self.mirrors.iter().for_each(|mirrors| mirrors.close());
        self.read_ahead.clear();
        self.transactions.iter().for_each(|coordinator| coordinator.close());
        self.fetches.borrow().values().for_each(|fetch| fetch.complete());
    }
}

fn wrong_shard<B: IoBackend>() -> PendingResponse<B> {
    let error =
        Error::new(Code::WrongShard, "only shard 0 serves requests for the controller; connect to shard 0");
    PendingResponse::Other(Box::pin(ready(Err(error))))
}
