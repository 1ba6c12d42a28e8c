//! `flumen backup`: fetches all data from a running node or cluster, with a rate limit, and writes it as a
//! data directory.

use crate::machine;
use bytes::{Bytes, BytesMut};
use flumen_admin::node_client::{self, NodeClient};
use flumen_cli::args::node::BackupArgs;
use flumen_cli::exit::Exit;
use flumen_cli::print::{self, OutputFormat, progress, units};
use flumen_client::Servers;
use flumen_client::blocking::RawConnection;
use flumen_engine::backup::{BackupSource, async_trait};
use flumen_engine::{CompactedChunk, Records};
use flumen_io::Space;
use flumen_model::batch::{BatchView, Batches};
use flumen_model::node::limits::{Limits, PEER_FRAME_BYTES_MAX};
use flumen_model::{Code, Error, Kind, Offset, RaftGroupId, Result};
use flumen_node::NodeConfig;
use flumen_wire::node::{
    CopyCompactedReply, CopyCompactedRequest, CopySnapshotsRequest, HoldRecordsRequest, SNAPSHOTS_BYTES_MAX,
    Snapshots,
};
use flumen_wire::{Body, CopyReply, CopyRequest, HelloReply};
use indicatif::ProgressBar;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long to wait for an election or a restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout after one wait has failed, so that other partitions do not each wait again.
const SHORT_RETRY_TIMEOUT: Duration = Duration::from_millis(200);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize)]
struct BackupSummary {
    directory: String,
    topics: usize,
    partitions: usize,
    records: u64,
    bytes: u64,
    seconds: f64,
    snapshot_time_ms: i64,
    committed: bool,
    missing: Vec<String>,
    deleted: Vec<String>,
    kept: Vec<String>,
}

/// What the backup's thread has copied so far.
#[derive(Default)]
struct CopyCounters {
    records: AtomicU64,
    bytes: AtomicU64,
}

/// The cluster or node that is being backed up.
struct RemoteSource {
    servers: Servers,
    hello: HelloReply,
    connection: Option<RawConnection>,
    retry_timeout: Duration,
    bytes_per_second: u64,
    is_local_only: bool,
    prunes: bool,
    /// When the rate limit allows the next fetch.
    due: Instant,
    bar: ProgressBar,
    copied: Arc<CopyCounters>,
}

impl RemoteSource {
    /// Fetches all pieces of a copy and joins them.
    fn fetch(&mut self, raft_group: RaftGroupId, from: Option<Offset>, to: Offset) -> Result<CopyReply> {
        let request = CopyRequest { group: raft_group, from, to, position: 0 };
        self.with_retries(|connection| {
            let first = connection.call(&request)?;
            join_pieces(connection, &request, first)
        })
    }

    fn with_retries<T>(&mut self, call: impl Fn(&mut RawConnection) -> Result<T>) -> Result<T> {
        let began = Instant::now();
        loop {
            match self.try_call(&call) {
                Err(error) if matches!(error.kind(), Kind::Retry | Kind::NotLeader | Kind::Closed) => {
                    if began.elapsed() >= self.retry_timeout {
                        self.retry_timeout = SHORT_RETRY_TIMEOUT;
                        return Err(error);
                    }
                    std::thread::sleep(RETRY_INTERVAL)
                }
                response => return response,
            }
        }
    }

    fn try_call<T>(&mut self, call: impl Fn(&mut RawConnection) -> Result<T>) -> Result<T> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => node_client::connect_latest(
                NodeClient::connect(&self.servers)?.server(),
                &node_client::settings(),
            )?,
        };
        if connection.hello().node != self.hello.node {
            return Err(Error::new(
                Code::InvalidRequest,
                "a node of a different cluster responded; give --server the nodes of one cluster",
            ));
        }
        call(&mut connection).inspect(|_| self.connection = Some(connection))
    }

    /// Waits until the rate limit allows the next fetch, and returns that time.
    fn wait_until_due(&self) -> Instant {
        std::thread::sleep(self.due.saturating_duration_since(Instant::now()));
        Instant::now()
    }

    /// Counts a chunk towards the rate limit, the progress bar and the summary.
    fn count(&mut self, began: Instant, from: Offset, CopyReply { piece, end, .. }: CopyReply) -> Records {
        self.due = began + Duration::from_micros(piece.len() as u64 * 1_000_000 / self.bytes_per_second);
        self.copied.bytes.fetch_add(piece.len() as u64, Ordering::Relaxed);
        // The first batch may begin below the log start offset.
        let records =
            |batch: BatchView| batch.next_offset().0.saturating_sub(from.0).min(batch.record_count().into());
        self.copied.records.fetch_add(Batches::new(&piece).map(records).sum(), Ordering::Relaxed);
        self.bar.inc(end.0.saturating_sub(from.0));
        // A compacted partition may be copied again as a whole.
        self.bar.set_length(self.bar.position().max(self.bar.length().unwrap_or_default()));
        self.bar.set_message(units::bytes(self.copied.bytes.load(Ordering::Relaxed)));
        Records { runs: vec![piece], end }
    }
}

/// Fetches the pieces that follow the first one.
fn join_pieces(connection: &mut RawConnection, request: &CopyRequest, first: CopyReply) -> Result<CopyReply> {
    let mut joined = BytesMut::new();
    let mut reply = first;
    loop {
        joined.extend_from_slice(&reply.piece);
        if joined.len() as u64 >= reply.bytes {
            return Ok(CopyReply { piece: joined.freeze(), ..reply });
        }
        if reply.piece.is_empty() || joined.len() > PEER_FRAME_BYTES_MAX + SNAPSHOTS_BYTES_MAX {
            return Err(Error::new(
                Code::Corrupt,
                "the node's response is truncated or too large; check its log",
            ));
        }
        reply = connection.call(&CopyRequest { position: joined.len() as u64, ..*request })?;
    }
}

// These methods block, which is fine because the core has no other work.
#[async_trait(?Send)]
impl BackupSource for RemoteSource {
    async fn snapshot(&mut self, raft_group: RaftGroupId) -> Result<Bytes> {
        Ok(self.fetch(raft_group, None, Offset(0))?.piece)
    }

    async fn records(&mut self, raft_group: RaftGroupId, (from, to): (Offset, Offset)) -> Result<Records> {
        let began = self.wait_until_due();
        let copy = self.fetch(raft_group, Some(from), to)?;
        Ok(self.count(began, from, copy))
    }

    async fn compacted_records(
        &mut self,
        raft_group: RaftGroupId,
        (from, to): (Offset, Offset),
    ) -> Result<CompactedChunk> {
        let began = self.wait_until_due();
        let CopyCompactedReply { cleaned, horizon, up_to, stored_bytes, copy } =
            self.with_retries(|connection| {
                let reply = connection.call(&CopyCompactedRequest { raft_group, from, to })?;
                let rest = CopyRequest { group: raft_group, from: Some(from), to, position: 0 };
                Ok(CopyCompactedReply { copy: join_pieces(connection, &rest, reply.copy)?, ..reply })
            })?;
        Ok(CompactedChunk { records: self.count(began, from, copy), cleaned, horizon, up_to, stored_bytes })
    }

    async fn snapshots(&mut self, raft_groups: &[RaftGroupId], hold_ms: u64) -> Result<Vec<Bytes>> {
        let request = CopySnapshotsRequest { hold_ms, raft_groups: raft_groups.to_vec() };
        let rest = CopyRequest { group: RaftGroupId::METADATA, from: None, to: Offset(0), position: 0 };
        let copy = self.with_retries(|connection| {
            let first = connection.call(&request)?;
            join_pieces(connection, &rest, first)
        })?;
        Ok(Snapshots::get(&copy.piece)?.snapshots)
    }

    async fn hold_records(&mut self, run: u64, partitions: Vec<(RaftGroupId, Offset)>) -> Result<Vec<Space>> {
        let request = HoldRecordsRequest { run, partitions };
        let reply = self.try_call(|connection| connection.call(&request))?;
        Ok(reply.low_disks.into_iter().map(|(free, total)| Space { free, total }).collect())
    }

    fn is_local_only(&self) -> bool {
        self.is_local_only
    }

    fn prunes_deleted_topics(&self) -> bool {
        self.prunes
    }

    fn expect_records(&mut self, records: u64) {
        self.bar.set_length(self.bar.position().saturating_add(records));
    }
}

/// `flumen backup`
pub(crate) fn run(args: &BackupArgs, servers: &Servers, output: OutputFormat) -> Result<Exit> {
    let began = Instant::now();
    let hello = NodeClient::connect(servers)?.hello().clone();
    let mut remote = RemoteSource {
        servers: servers.clone(),
        hello,
        connection: None,
        retry_timeout: RETRY_TIMEOUT,
        bytes_per_second: args.rate,
        is_local_only: args.local_only,
        prunes: args.prune,
        due: began,
        bar: progress::fraction("copying"),
        copied: Arc::default(),
    };
    let journal_bytes = remote.fetch(RaftGroupId::METADATA, None, Offset(0))?.journal_bytes;
    if flumen_cli::commands::credentials::security().is_enabled() {
        // The backup reports a directory that it cannot create.
        let _ = crate::start::create_directory(&args.directory, true);
    }
    let config = NodeConfig {
        data: args.directory.clone().into(),
        require_existing: false,
        native: ([127, 0, 0, 1], 0).into(),
        kafka: None,
        cluster: None,
        security: None,
        shards: remote.hello.shards,
        limits: Limits { journal_bytes, disk_reserve_bytes: 0, open_segments_max: 8, ..Limits::production() },
        topic_defaults: Default::default(),
        version: env!("CARGO_PKG_VERSION"),
    };
    let bar = remote.bar.clone();
    let counters = remote.copied.clone();
    let backup = flumen_real_node::back_up(machine::for_tool(false)?, config, Box::new(remote));
    bar.finish_and_clear();
    let backup = backup?;
    let copied = BackupSummary {
        directory: args.directory.display().to_string(),
        seconds: began.elapsed().as_secs_f64(),
        topics: backup.view.topics().count(),
        partitions: backup.view.partition_count(),
        snapshot_time_ms: backup.moment.0,
        committed: backup.is_committed,
        missing: backup.missing.iter().map(|(partition, _)| partition.clone()).collect(),
        deleted: backup.deleted.iter().cloned().collect(),
        kept: backup.kept.iter().cloned().collect(),
        records: counters.records.load(Ordering::Relaxed),
        bytes: counters.bytes.load(Ordering::Relaxed),
    };
    output.print(&copied, |it| match (it.committed, backup.previous) {
        (false, Some(previous)) => format!(
            "{} keeps its backup as of {}, because this run is incomplete\n",
            it.directory,
            units::time(previous)
        ),
        (false, None) => format!("{} is an incomplete backup; run the command again\n", it.directory),
        (true, _) => format!(
            "{} has {} as of {}; {} copied, {} in {}\n",
            it.directory,
            units::counted(it.topics as u64, "topic"),
            units::time(backup.moment),
            units::counted(it.records, "record"),
            units::bytes(it.bytes),
            units::duration(began.elapsed())
        ),
    });
    print_notes(&backup);
    Ok(backup.missing.first().map_or(Exit::Ok, |(_, error)| Exit::of(error)))
}

fn print_notes(backup: &flumen_node::backup::BackupOutcome) {
    if backup.is_history_unproven {
        print::note(
            "note: only offsets and topic ids were compared with the earlier backup, so a return of the source \
             to a disk snapshot may go unnoticed; if each run says so, upgrade the source, and see \"Backups of \
             another history\" in docs/reference/durability.md",
        );
    }
    for topic in &backup.deleted {
        print::note(&format!("note: topic {topic} was deleted during the backup, and is not part of it"));
    }
    if !backup.kept.is_empty() {
        print::note(&format!(
            "note: the backup keeps {} that the source has deleted, as {}; pass --prune to delete such topics",
            units::counted(backup.kept.len() as u64, "topic"),
            units::names(&Vec::from_iter(backup.kept.iter().cloned()), backup.kept.len() as u64)
        ));
    }
    for (partition, error) in &backup.missing {
        print::report_error(&format!("failed to copy {partition}: {}", error.message));
    }
    if !backup.is_committed && backup.previous.is_some() {
        print::note("note: to copy only the other partitions, back up into an empty directory");
    }
}
