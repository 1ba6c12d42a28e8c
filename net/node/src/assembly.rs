//! A node's cores at work. The first one owns the directory, shard 0 and the door; every core opens its shards,
//! follows the metadata and serves the connections that want them. Shards are not CPUs: fewer cores than shards
//! each take several.

use crate::core_message::{Channels, CoreMessage};
use crate::core_shards::CoreShards;
use crate::directory::{open_taken, take};
use crate::kafka::KafkaListeners;
use crate::membership::{Membership, carry_wishes};
use crate::peers::PeerLinks;
use crate::queues::run_queues;
use crate::report::report_if_wanted;
use crate::retention::RetentionTask;
use crate::{Handle, Listening, NodeConfig, Observer, ports};
use flumen_cores::{ChannelEnds, Router, TransferLeadership, create_channels};
use flumen_engine::Shard;
use flumen_engine::controller::MetadataUpdate;
use flumen_io::local::{LocalQueue, timeout};
use flumen_io::{IoBackend, Listener, Machine};
use flumen_log::superblock::Superblock;
use flumen_model::{Code, Error, Result, ShardId};
use flumen_net::Acceptor;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

/// How often a core beats and looks whether it shall stop.
const BEAT_EVERY: Duration = Duration::from_millis(50);

/// A node that has found no controller after so long lets in whoever wants to recover the cluster.
const BEGINS_WITHIN: Duration = Duration::from_secs(10);

/// What every core of a node shares; only counters and settings.
#[derive(Clone)]
pub(crate) struct Common {
    pub(crate) config: NodeConfig,
    pub(crate) cores: usize,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) handle: Arc<Handle>,
    /// Connections that are open.
    pub(crate) open: Arc<AtomicUsize>,
    /// Shards that are open.
    pub(crate) recovered: Arc<AtomicUsize>,
}

/// What one core runs.
pub type Main<B> = Box<dyn FnOnce(B) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// Runs a node on `cores` cores until it is stopped or fails.
///
/// # Errors
/// What keeps the machine itself from running; everything else goes to the observer.
pub fn run<M: Machine>(
    mut machine: M,
    cores: usize,
    config: NodeConfig,
    observer: Arc<dyn Observer>,
    handle: Arc<Handle>,
) -> io::Result<()> {
    let mains = mains(&mut machine, cores, config, observer, handle);
    machine.run(mains)
}

/// What each core of a node runs, for a machine that runs others beside them.
pub fn mains<M: Machine>(
    machine: &mut M,
    cores: usize,
    config: NodeConfig,
    observer: Arc<dyn Observer>,
    handle: Arc<Handle>,
) -> Vec<Main<M::Backend>> {
    let common = Common { config, cores, observer, handle, open: Arc::default(), recovered: Arc::default() };
    let mains = create_channels(machine, cores).into_iter().map(|ends| -> Main<M::Backend> {
        let common = common.clone();
        Box::new(move |backend| Box::pin(run_core(backend, common, ends)))
    });
    mains.collect()
}

async fn run_core<B: IoBackend>(backend: B, common: Common, ends: ChannelEnds<B, CoreMessage<B::Parts>>) {
    let (router, channels) = ends.connect(&backend);
    // Not the host's number: other nodes may run on the same machine.
    match router.core() {
        0 => first_core(&backend, &common, &router, &channels).await,
        _ => other_core(&backend, &common, &router, &channels).await,
    }
    channels.close().await;
}

async fn first_core<B: IoBackend>(
    backend: &B,
    common: &Common,
    router: &Rc<Router<B>>,
    channels: &Channels<B>,
) {
    if let Err(error) = serve(backend, common, router, channels).await {
        common.observer.failed(error);
        channels.broadcast(|| CoreMessage::Stop);
    }
}

async fn serve<B: IoBackend>(
    backend: &B,
    common: &Common,
    router: &Rc<Router<B>>,
    channels: &Channels<B>,
) -> Result<()> {
    let observer = &common.observer;
    let lock = take(backend, &common.config).await?;
    ports::try_all(backend, &common.config, common.cores).await?;
    let found =
        open_taken(backend, &common.config, lock, |done, total| observer.formatting(done, total)).await?;
    let membership = Membership::take(backend, common, found.superblock, channels).await?;
    let superblock = membership.superblock().clone();
    observer.recovering(0, superblock.shards.into());
    channels.broadcast(|| CoreMessage::Open(Box::new(superblock.clone())));
    let core_shards =
        Rc::new(CoreShards::open(backend, common, &superblock, router, channels, membership.peers()).await?);
    let control = core_shards.control().clone();
    let retention = RetentionTask::load(common, &control, router, channels, found.is_new).await;
    let wishes = control.require_controller()?.proposals().clone();
    drop(backend.spawn(carry_wishes(backend.clone(), router.clone(), wishes)));
    control.require_controller()?.connect(inboxes(backend, &superblock, &core_shards, router, channels));
    drop(backend.spawn(listen(core_shards.clone(), channels.clone())));
    let mut beginning = pin!(membership.begin(backend, common, &control, router, channels));
    let begun = match common.config.cluster {
        Some(_) => timeout(backend, BEGINS_WITHIN, &mut beginning).await.ok().transpose()?,
        None => Some((&mut beginning).await?),
    };

    let listener = Rc::new(ports::listen(backend, common.config.native).await?);
    let (way, to) = (router.clone(), channels.clone());
    let send = move |shard, handoff| to.send(way.core_of(shard), CoreMessage::Serve(shard, handoff));
    let acceptor = Acceptor::new(control.clone(), superblock.shards, common.open.clone(), send);
    let handle = common.handle.clone();
    drop(backend.spawn(acceptor.clone().run(listener.clone(), move || handle.is_stopped())));
    if begun.is_none() {
        tracing::warn!(
            "most nodes of the cluster do not answer: start them, or see `flumen cluster recover` if they are lost"
        );
        acceptor.only_for_recovery(beginning).await?;
    }
    drop(backend.spawn(retention.run()));
    drop(backend.spawn(run_queues(backend.clone(), router.clone(), control.clone(), common.handle.clone())));
    let listeners = open_kafka_listeners(backend, common, &superblock, &control, channels).await?;
    let kafka = listeners.as_ref().map(KafkaListeners::addresses).unwrap_or_default();
    let listening = Listening { native: listener.local_addr(), kafka };
    membership.announce(backend, common, &control, &listening).await;
    common.observer.ready(listening);
    while !common.handle.is_stopped() {
        common.handle.beat(router.core());
        report_if_wanted(backend, router, &common.handle, &common.open, || core_shards.shards()).await;
        backend.sleep(BEAT_EVERY).await;
    }
    if common.config.cluster.is_some() {
        // All shards at once, while their clients are still served.
        let asked = (0..superblock.shards)
            .map(|shard| backend.spawn(router.call(ShardId(shard), TransferLeadership)));
        for left in asked.collect::<Vec<_>>() {
            let _ = left.await;
        }
    }
    membership.close();
    listener.close();
    listeners.iter().for_each(KafkaListeners::close);
    channels.broadcast(|| CoreMessage::Stop);
    core_shards.close().await;
    channels.wait_for_others_to_close().await;
    drop(found.lock);
    Ok(())
}

/// Takes in what is said to the first core.
async fn listen<B: IoBackend>(core_shards: Rc<CoreShards<B>>, channels: Channels<B>) {
    while let Some(message) = channels.receive().await {
        core_shards.handle(message);
    }
}

/// Where each shard takes its news from: its own queue here, or one that is carried to its core.
fn inboxes<B: IoBackend>(
    backend: &B,
    superblock: &Superblock,
    core_shards: &CoreShards<B>,
    router: &Router<B>,
    channels: &Channels<B>,
) -> Vec<LocalQueue<MetadataUpdate>> {
    let inbox = |id: ShardId| {
        core_shards.inbox(id).cloned().unwrap_or_else(|| {
            let (core, channels, queue) = (router.core_of(id), channels.clone(), LocalQueue::unbounded());
            let news = queue.clone();
            drop(backend.spawn(async move {
                while let Some(follow) = news.pop().await {
                    channels.send(core, CoreMessage::Follow(id, follow));
                }
            }));
            queue
        })
    };
    (0..superblock.shards).map(ShardId).map(inbox).collect()
}

/// Listens for Kafka's clients, if the node speaks with them.
async fn open_kafka_listeners<B: IoBackend>(
    backend: &B,
    common: &Common,
    superblock: &Superblock,
    control: &Rc<Shard<B>>,
    channels: &Channels<B>,
) -> Result<Option<KafkaListeners<B>>> {
    let Some(config) = &common.config.kafka else { return Ok(None) };
    let data = common.config.data.display().to_string();
    // Its addresses were free a moment ago: whoever took one may go again.
    let listeners = KafkaListeners::open(backend, config, common.cores, superblock, data).await;
    let listeners = listeners.map_err(|error| Error::new(Code::Busy, error.message))?;
    let handle = common.handle.clone();
    listeners.accept(control, common, channels, move || handle.is_stopped());
    Ok(Some(listeners))
}

async fn other_core<B: IoBackend>(
    backend: &B,
    common: &Common,
    router: &Rc<Router<B>>,
    channels: &Channels<B>,
) {
    let beating = Rc::new(Cell::new(true));
    let shards = Rc::new(RefCell::new(Vec::new()));
    drop(backend.spawn(beat(
        backend.clone(),
        router.clone(),
        common.clone(),
        beating.clone(),
        shards.clone(),
    )));
    let mut core_shards: Option<CoreShards<B>> = None;
    while let Some(message) = channels.receive().await {
        match (message, &core_shards) {
            (CoreMessage::Stop, _) => break,
            (CoreMessage::Open(superblock), _) => {
                let cluster = common.config.cluster.as_ref();
                let peers = cluster.map(|cluster| Rc::new(PeerLinks::new(cluster, &superblock)));
                match CoreShards::open(backend, common, &superblock, router, channels, peers).await {
                    Ok(opened) => {
                        *shards.borrow_mut() = opened.shards();
                        core_shards = Some(opened);
                    }
                    Err(error) => common.observer.failed(error),
                }
            }
            (message, Some(core_shards)) => core_shards.handle(message),
            _ => {}
        }
    }
    shards.take();
    if let Some(core_shards) = core_shards {
        core_shards.close().await;
    }
    beating.set(false);
}

async fn beat<B: IoBackend>(
    backend: B,
    router: Rc<Router<B>>,
    common: Common,
    beating: Rc<Cell<bool>>,
    shards: Rc<RefCell<Vec<Rc<Shard<B>>>>>,
) {
    while beating.get() {
        common.handle.beat(router.core());
        report_if_wanted(&backend, &router, &common.handle, &common.open, || shards.borrow().clone()).await;
        backend.sleep(BEAT_EVERY).await;
    }
}
