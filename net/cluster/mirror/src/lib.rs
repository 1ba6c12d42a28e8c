//! Mirrors: they copy topics and committed offsets from Kafka or another Flumen cluster, and keep every
//! offset.
//!
//! - The `manager` runs on the controller. It follows the source's topics and groups, and decides on
//!   promotions.
//! - The `fetcher` runs on every shard. It copies the partitions that the shard leads, as a `read_committed`
//!   consumer.
//! - Both reach the source through `source`, and treat its responses as untrusted.

#![forbid(unsafe_code)]

mod advice;
pub mod api;
mod fetcher;
mod manager;
mod source;

pub use source::{SourceAccess, SourceSecurity};

use api::MirrorStatus;
use arc_swap::ArcSwap;
use fetcher::Fetcher;
use flumen_engine::{Feature, Shard};
use flumen_io::IoBackend;
use flumen_model::{Mono, Result, UnixMillis};
use flumen_rpc::mirror::{CheckSource, CopyReport, DescribeCopies, MirrorAdmin};
use flumen_rpc::{Router, shutting_down};
use manager::Managers;
use source::Source;
use std::cell::Cell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// How often a shard with mirrors looks for changes of its leaderships and of the metadata.
const TICK: Duration = Duration::from_millis(100);

/// The bounds of the time for which a fetch waits at the source.
const FETCH_WAIT: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(4));
/// Within the bounds of [`FETCH_WAIT`], all shards together send an idle source this many fetches a second.
const IDLE_FETCHES_PER_SECOND: u32 = 25;

/// What the shards of a node share about mirrors.
#[derive(Debug, Default)]
pub struct NodeMirrors {
    statuses: ArcSwap<Vec<MirrorStatus>>,
    /// Until when the node counts as having producers, on the monotonic clock.
    has_producers_until: AtomicU64,
}

impl NodeMirrors {
    /// The latest status of each mirror, without its topics. It is empty unless the node is the controller.
    pub fn statuses(&self) -> Arc<Vec<MirrorStatus>> {
        self.statuses.load_full()
    }
}

/// What the tasks of this crate use of their node.
struct Context<B: IoBackend> {
    shard: Rc<Shard<B>>,
    router: Weak<Router<B>>,
    access: Option<Arc<dyn SourceAccess>>,
    node: Arc<NodeMirrors>,
    is_closed: Cell<bool>,
}

impl<B: IoBackend> Context<B> {
    fn backend(&self) -> &B {
        self.shard.backend()
    }

    fn now(&self) -> Mono {
        self.backend().now()
    }

    fn wall(&self) -> UnixMillis {
        self.shard.time().timestamp()
    }

    fn router(&self) -> Result<Rc<Router<B>>> {
        self.router.upgrade().ok_or_else(shutting_down)
    }

    /// Whether the partitions may store the state of their source. A controller of 0.1.4 may not have enabled that.
    fn has_options(&self) -> bool {
        self.shard.with_view(|view| Feature::MirrorOptions.is_in(view.features()))
    }

    /// Each shard has a fetch waiting at each broker. New records end the wait.
    fn fetch_wait(&self, source: &Source<B>) -> Duration {
        let shards: u32 =
            self.shard.with_view(|view| view.nodes().iter().map(|node| u32::from(node.shards)).sum());
        let fetches = u64::from(shards) * source.broker_count() as u64;
        (Duration::from_secs(fetches) / IDLE_FETCHES_PER_SECOND).clamp(FETCH_WAIT.0, FETCH_WAIT.1)
    }
}

/// One shard's part in mirrors. Its task sleeps while the cluster has none.
pub struct MirrorService<B: IoBackend> {
    context: Rc<Context<B>>,
    fetcher: Fetcher<B>,
    managers: Managers<B>,
}

impl<B: IoBackend> MirrorService<B> {
    /// Starts the service. Without `access`, sources need IP addresses and cannot have credentials.
    pub fn start(
        shard: Rc<Shard<B>>,
        router: &Rc<Router<B>>,
        access: Option<Arc<dyn SourceAccess>>,
        node: Arc<NodeMirrors>,
    ) -> Rc<Self> {
        let context = Rc::new(Context {
            shard,
            router: Rc::downgrade(router),
            access,
            node,
            is_closed: Cell::new(false),
        });
        let service = Rc::new(MirrorService {
            fetcher: Fetcher::new(&context),
            managers: Managers::new(&context),
            context,
        });
        drop(router.backend().spawn(service.clone().run()));
        service
    }

    async fn run(self: Rc<Self>) {
        let shard = &self.context.shard;
        while !self.context.is_closed.get() {
            self.managers.update();
            match self.fetcher.update() || !shard.view().mirrors().is_empty() {
                true => shard.backend().sleep(TICK).await,
                false => shard.jobs().mirrors.changed.notified().await,
            }
        }
    }

    /// Ends its tasks.
    pub fn close(&self) {
        self.context.is_closed.set(true);
        self.context.shard.jobs().mirrors.changed.notify_one();
    }

    /// Handles [`DescribeCopies`].
    pub async fn describe_copies(self: Rc<Self>, request: DescribeCopies) -> Result<Vec<Result<CopyReport>>> {
        Ok(request
            .raft_groups
            .iter()
            .map(|raft_group| self.fetcher.report(*raft_group, request.accept_loss))
            .collect())
    }

    /// Handles [`CheckSource`].
    pub async fn check_source(self: Rc<Self>, request: CheckSource) -> Result<()> {
        Source::new(&self.context, &request.0).connect_to_any().await.map(drop)
    }

    /// Handles [`MirrorAdmin`].
    pub async fn admin(self: Rc<Self>, request: MirrorAdmin) -> Result<String> {
        Ok(api::to_json(&self.managers.handle(api::Operation::parse(&request.0)?).await?))
    }
}
