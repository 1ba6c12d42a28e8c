//! Tiered storage. A leader uploads its stable records and a new manifest, verifies both, and commits the
//! manifest's name. Only then do the replicas delete local records. Each pass derives its work from the
//! state, so no event can be missed.

pub mod api;
mod archive;
mod audit;
mod auditor;
mod backlog;
mod cache;
mod catalog;
mod claim_keeper;
mod collector;
mod expiry;
mod gap_finder;
mod health;
mod heartbeat;
mod history;
mod inventory;
mod keys;
mod local_retention;
mod memory;
mod object_builder;
mod pace;
mod publication;
mod purge;
mod reachability;
mod reader;
mod replica;
mod restore;
mod retries;
mod shared_store;
mod store;
mod tasks;
mod traffic;

pub(crate) use expiry::Expiry;
pub use health::StoreHealth;
pub use history::claim_problem;
pub use reader::RemoteReader;
pub use restore::{RestoredTopic, Restores};
pub use store::{LIST_NAMES_MAX, NodeStore, ObjectStore, Progress, StoreClient, StoreError, StoreFuture};
pub use traffic::RequestCounts;

use crate::Partition;
use crate::shard::ShardHandle;
use api::TierReport;
use cache::Cache;
use flumen_io::IoBackend;
use flumen_io::local::{ScanPacer, Semaphore};
use flumen_log::segment::{ReadBudget, Segments};
use flumen_model::node::limits::BACKFILL_CHUNK_BYTES;
use flumen_model::{Code, Error, Mono, RaftGroupId, Result, ShardId, TopicId};
use replica::TieredReplica;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const PASS_INTERVAL_MIN: Duration = Duration::from_millis(250);
const PASS_INTERVAL_PER_PARTITION: Duration = Duration::from_micros(500);
/// The partitions of a shard that change the store at the same time.
const WORKERS_MAX: usize = 16;
const BACKGROUND_AUDITS_MAX: usize = 4;
/// On average, a leader compares all objects with its manifest after this many upload intervals: daily by
/// default.
const SWEEP_INTERVALS: u64 = 24;

/// What the parts of this job share.
struct Context<B: IoBackend> {
    shard: Rc<ShardHandle<B>>,
    node: RefCell<Arc<NodeStore>>,
    cache: Cache<B>,
    paces: pace::Paces,
    workers: Semaphore,
    background_audits: Semaphore,
    failing_purges: RefCell<BTreeMap<TopicId, String>>,
    /// Makes uploads get their memory in arrival order.
    upload_queue: Semaphore,
    /// It does not back off beside producers, because uploads must keep up with them.
    disk_budget: ReadBudget,
    sequence: Cell<u64>,
}

impl<B: IoBackend> Context<B> {
    fn client_of(&self, url: &str, marker: u64) -> StoreClient<B> {
        let cluster = self.shard.with_view(|view| view.identity().map(|identity| identity.cluster));
        StoreClient::new(
            self.shard.backend.clone(),
            self.node.borrow().clone(),
            url,
            cluster.unwrap_or_default(),
            marker,
        )
    }

    /// A client of the cluster's store.
    fn client(&self) -> Result<StoreClient<B>> {
        let missing = || {
            Error::new(Code::ReadFailed, "this node knows of no object store; run `flumen tiering set URL`")
        };
        self.shard
            .view()
            .tiering()
            .map(|tiering| self.client_of(&tiering.url, tiering.marker))
            .ok_or_else(missing)
    }

    /// A client of the cluster's store, and the keys of a partition.
    fn client_for(&self, partition: &Partition<B>) -> Result<(StoreClient<B>, keys::PartitionKeys)> {
        let client = self.client()?;
        let view = self.shard.view();
        let topic = view.topic_by_id(partition.topic()).ok_or_else(|| partition.topic_deleted())?;
        let keys = keys::PartitionKeys::new(
            &keys::topic(client.cluster, topic.name.as_str(), topic.id),
            partition.number().0,
        );
        Ok((client, keys))
    }

    fn may_have_objects(&self) -> bool {
        self.shard.with_view(|view| view.tiering().is_some_and(|tiering| !tiering.topics.is_empty()))
    }

    fn check_interval(&self) -> Duration {
        Duration::from_millis(self.shard.limits.tiering_check_ms)
    }

    fn next_sweep(&self) -> Mono {
        let ms = self.shard.backend.entropy() % (2 * SWEEP_INTERVALS * self.shard.limits.tiering_upload_ms);
        self.shard.backend.now().plus(Duration::from_millis(ms))
    }

    /// Waits for the memory of one object. A node has enough for two.
    async fn upload_memory(&self, bytes: usize) -> memory::Reservation {
        let _first = self.upload_queue.acquire().await;
        let pool = self.node.borrow().upload_memory.clone();
        loop {
            match pool.reserve(bytes, 2 * self.shard.limits.tiering_object_bytes) {
                Some(reservation) => return reservation,
                None => self.shard.backend.sleep(Duration::from_millis(10)).await,
            }
        }
    }
}

/// One shard's part in tiered storage. It has no task until the cluster has a store.
pub struct TieredStorage<B: IoBackend> {
    context: Rc<Context<B>>,
    /// Reads records from the store.
    pub reader: RemoteReader<B>,
    /// Copies topics of lost clusters.
    pub restores: Restores<B>,
    replicas: RefCell<BTreeMap<RaftGroupId, Rc<TieredReplica<B>>>>,
    tasks: Rc<tasks::Tasks<B>>,
    is_started: Cell<bool>,
}

impl<B: IoBackend> TieredStorage<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> Self {
        let context = Rc::new(Context {
            shard: shard.clone(),
            node: RefCell::default(),
            cache: Cache::default(),
            paces: pace::Paces::default(),
            workers: Semaphore::new(WORKERS_MAX),
            background_audits: Semaphore::new(BACKGROUND_AUDITS_MAX),
            failing_purges: RefCell::default(),
            upload_queue: Semaphore::new(1),
            disk_budget: ReadBudget::paced(BACKFILL_CHUNK_BYTES),
            sequence: Cell::new(0),
        });
        TieredStorage {
            reader: RemoteReader(context.clone()),
            restores: Restores::new(&context),
            tasks: tasks::Tasks::new(&context),
            context,
            replicas: RefCell::default(),
            is_started: Cell::new(false),
        }
    }

    /// Gives the shard its node's access to object stores.
    pub fn connect(&self, node: Arc<NodeStore>) {
        *self.context.node.borrow_mut() = node;
    }

    /// A client of any store, which should have this marker.
    pub fn client(&self, url: &str, marker: u64) -> StoreClient<B> {
        self.context.client_of(url, marker)
    }

    /// Starts the tasks, unless they run.
    pub(crate) fn start(self: &Rc<Self>) {
        if self.is_started.replace(true) {
            return;
        }
        let this = self.clone();
        let shard = &self.context.shard;
        shard.spawn(async move {
            let mut partitions = 0;
            while !this.context.shard.is_closing() {
                this.context
                    .shard
                    .backend
                    .sleep(PASS_INTERVAL_MIN.max(PASS_INTERVAL_PER_PARTITION * partitions))
                    .await;
                partitions = this.pass().await;
            }
        });
        if shard.id == ShardId(0) {
            shard.spawn(claim_keeper::ClaimKeeper::run(self.context.clone()));
            shard.spawn(reachability::watch(self.context.clone()));
            shard.spawn(heartbeat::HeartbeatWriter::run(self.context.clone()));
            shard.spawn(purge::run(self.context.clone()));
        }
    }

    /// Returns the number of the shard's partitions.
    async fn pass(&self) -> u32 {
        let shard = &self.context.shard;
        let partitions = self.context.shard.partitions();
        self.context.cache.expire(shard.backend.now(), &self.context.node.borrow().read_memory);
        self.context.paces.expire(shard.backend.now());
        self.tasks.expire(shard.backend.now());
        self.replicas.borrow_mut().retain(|_, replica| !replica.partition.closed.get());
        let mut pacer = ScanPacer::new(&shard.backend);
        for partition in
            partitions.iter().filter(|one| one.settings().is_tiered() || one.remote().state().stamp.term > 0)
        {
            let new = || Rc::new(TieredReplica::new(&self.context, partition));
            let replica =
                self.replicas.borrow_mut().entry(partition.raft_group()).or_insert_with(new).clone();
            replica.visit().await;
            pacer.pause().await;
        }
        partitions.len() as u32
    }

    /// Reports that this node has found the marker of `flumen tiering set`. A first store is set only if all
    /// nodes do.
    pub fn note_probe(&self) {
        if !self.context.may_have_objects() {
            self.context.node.borrow().sharing.confirm();
        }
    }

    fn replica(&self, partition: &Partition<B>) -> Option<Rc<TieredReplica<B>>> {
        self.replicas.borrow().get(&partition.raft_group()).cloned()
    }

    /// Whether a whole object waits for its upload.
    pub(crate) fn is_behind(&self, partition: &Partition<B>) -> bool {
        partition.settings().uploads()
            && partition.last_stable_offset() > partition.remote().end()
            && self.replica(partition).is_some_and(|replica| {
                replica.pending_bytes() >= self.context.shard.limits.tiering_object_bytes as u64
            })
    }

    /// What retention may delete of both tiers.
    pub(crate) fn expiry<'a>(
        &'a self,
        partition: &'a Rc<Partition<B>>,
        segments: &'a Segments<B>,
    ) -> Expiry<'a, B> {
        let pending_bytes = self.replica(partition).map_or(0, |replica| replica.pending_bytes());
        Expiry::new(catalog::Catalog::of(&self.context, partition), partition, segments, pending_bytes)
    }

    /// The state of a partition that this shard leads.
    pub fn report(&self, partition: &Rc<Partition<B>>) -> TierReport {
        self.replica(partition)
            .map_or_else(|| TieredReplica::new(&self.context, partition).report(), |replica| replica.report())
    }

    /// Starts or continues an operator's task for a partition that this shard leads. `None` until it has
    /// ended.
    pub fn poll_task(
        &self,
        partition: &Partition<B>,
        number: u64,
        task: &api::Task,
    ) -> Option<api::TaskResult> {
        self.tasks.poll(self.replica(partition)?, number, task)
    }

    /// The topics of all clusters in any store.
    pub async fn list(&self, url: &str) -> Result<Vec<api::StoredTopic>> {
        archive::list(&self.client(url, 0)).await
    }

    /// Whether another node may be better for a Raft group, because that needs the store and a recent check
    /// has failed.
    pub(crate) fn lacks_store_for(&self, raft_group: RaftGroupId) -> bool {
        let is_tiered = || {
            self.replicas.borrow().get(&raft_group).is_some_and(|one| one.partition.settings().is_tiered())
        };
        self.context.node.borrow().reachability.is_in_doubt()
            && (raft_group == RaftGroupId::METADATA || is_tiered())
    }

    /// Whether this node's checks of the store have failed for long enough to give up leaderships.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.context.node.borrow().reachability.is_cut_off()
    }

    /// The totals of the tiered partitions that this shard leads.
    pub fn totals(&self) -> BTreeMap<TopicId, api::TierTotals> {
        let mut totals = BTreeMap::<_, api::TierTotals>::new();
        for replica in self
            .replicas
            .borrow()
            .values()
            .filter(|replica| replica.partition.is_serving() && replica.partition.settings().is_tiered())
        {
            totals.entry(replica.partition.topic()).or_default().add(&replica.report().totals);
        }
        totals
    }
}
