//! Startup and shutdown of a node's cores. The first core owns the data directory, shard 0 and the listeners.
//! Every core opens its shards, follows the metadata and serves the connections for those shards. With fewer
//! cores than shards, a core owns several.

use crate::core_message::{Channels, CoreMessage};
use crate::core_shards::CoreShards;
use crate::directory::start_counts::keep_counting;
use crate::directory::superblock_watch::watch_superblock;
use crate::directory::{DataDirectory, claim_directory, open_claimed};
use crate::kafka::KafkaListeners;
use crate::membership::{Membership, forward_proposals};
use crate::peers::PeerLinks;
use crate::queues::run_queue_trimmer;
use crate::report::report_if_requested;
use crate::retention::RetentionTask;
use crate::security::marker::Marker;
use crate::security::{self, ModeFollower};
use crate::shard_reporter::ShardReporter;
use crate::{Handle, Listening, NodeConfig, Observer, ports};
use flumen_access::QuotaBuckets;
use flumen_engine::Shard;
use flumen_engine::compaction::CleanerSlots;
use flumen_engine::controller::MetadataUpdate;
use flumen_io::local::{LocalQueue, timeout};
use flumen_io::{IoBackend, Listener, Machine};
use flumen_kafka_server::ClientAddresses;
use flumen_kafka_server::ConsumerCounts;
use flumen_log::DeviceLoad;
use flumen_log::superblock::Superblock;
use flumen_model::{Code, Error, Result, ShardId};
use flumen_native_server::Acceptor;
use flumen_rpc::{ChannelEnds, Router, TransferLeadership, create_channels};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

/// How often a core sends its heartbeat and checks for a stop request.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

/// A node that has found no controller after this time accepts connections for `flumen cluster recover`.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings and counters that all cores of a node share.
#[derive(Clone)]
pub(crate) struct NodeContext {
    pub(crate) config: NodeConfig,
    pub(crate) cores: usize,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) handle: Arc<Handle>,
    /// The number of open client connections.
    pub(crate) open_connections: Arc<AtomicUsize>,
    /// The number of shards that have been recovered.
    pub(crate) recovered: Arc<AtomicUsize>,
    /// Plaintext peers are refused.
    pub(crate) is_peer_tls_required: Arc<AtomicBool>,
    pub(crate) quota_buckets: Arc<QuotaBuckets>,
    pub(crate) kafka_consumers: ConsumerCounts,
    pub(crate) cleaner_slots: CleanerSlots,
    /// One for each data directory.
    pub(crate) devices: Vec<Arc<DeviceLoad>>,
}

/// The main function of one core.
pub type Main<B> = Box<dyn FnOnce(B) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// Runs a node on `cores` cores until it is stopped or fails.
///
/// # Errors
/// The machine failed to run. All other errors are reported to the observer.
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

/// The main functions of a node's cores, for a machine that also runs other code.
pub fn mains<M: Machine>(
    machine: &mut M,
    cores: usize,
    config: NodeConfig,
    observer: Arc<dyn Observer>,
    handle: Arc<Handle>,
) -> Vec<Main<M::Backend>> {
    let context = NodeContext {
        devices: config.data.all().iter().map(|_| Arc::default()).collect(),
        config,
        cores,
        observer,
        handle,
        open_connections: Arc::default(),
        recovered: Arc::default(),
        is_peer_tls_required: Arc::default(),
        quota_buckets: Arc::default(),
        kafka_consumers: ConsumerCounts::new(cores),
        cleaner_slots: CleanerSlots::default(),
    };
    let mains = create_channels(machine, cores).into_iter().map(|ends| -> Main<M::Backend> {
        let context = context.clone();
        Box::new(move |backend| Box::pin(run_core(backend, context, ends)))
    });
    mains.collect()
}

async fn run_core<B: IoBackend>(
    backend: B,
    context: NodeContext,
    ends: ChannelEnds<B, CoreMessage<B::Parts>>,
) {
    let (router, channels) = ends.connect(&backend);
    // Not the backend's core number: other nodes may run on the same machine.
    match router.core() {
        0 => first_core(&backend, &context, &router, &channels).await,
        _ => other_core(&backend, &context, &router, &channels).await,
    }
    channels.close().await;
}

async fn first_core<B: IoBackend>(
    backend: &B,
    context: &NodeContext,
    router: &Rc<Router<B>>,
    channels: &Channels<B>,
) {
    if let Err(error) = serve(backend, context, router, channels).await {
        context.observer.failed(error);
        channels.broadcast(|| CoreMessage::Stop);
    }
}

async fn serve<B: IoBackend>(
    backend: &B,
    context: &NodeContext,
    router: &Rc<Router<B>>,
    channels: &Channels<B>,
) -> Result<()> {
    let observer = &context.observer;
    let (directory, marker) = open_data_directory(backend, context).await?;
    let membership = Membership::establish(backend, context, directory.superblock, channels).await?;
    let superblock = membership.superblock().clone();
    security::require_tls_if_founding(context, marker, &superblock);
    observer.recovering(0, superblock.shards.into());
    channels.broadcast(|| CoreMessage::Open(Box::new(superblock.clone())));
    let core_shards =
        Rc::new(CoreShards::open(backend, context, &superblock, router, channels, membership.peers()).await?);
    let first_shard = core_shards.first_shard().clone();
    let last_superblock_check = watch_superblock(backend, &context.config.data, &first_shard).await?;
    let mut retention = RetentionTask::load(context, &first_shard, router, channels, directory.is_new).await;
    let proposals = first_shard.require_controller()?.proposals().clone();
    drop(backend.spawn(forward_proposals(backend.clone(), router.clone(), proposals)));
    first_shard.require_controller()?.connect(inboxes(backend, &superblock, &core_shards, router, channels));
    drop(backend.spawn(receive_messages(core_shards.clone(), channels.clone())));
    let mode = ModeFollower::new(context, (&first_shard, router), &superblock, marker);
    let mut startup = pin!(async {
        membership.start(backend, context, &core_shards, router, channels).await?;
        core_shards.wait_for_confirmation(directory.is_new).await;
        mode.start().await
    });
    let started = match context.config.cluster {
        Some(_) => timeout(backend, CONTROLLER_TIMEOUT, &mut startup).await.ok().transpose()?,
        None => Some((&mut startup).await?),
    };
    mode.refuse_if_unsecured().await?;

    let listener = Rc::new(ports::listen(backend, context.config.native).await?);
    observer.native_opened(listener.local_addr());
    let acceptor = accept_native(context, (&first_shard, router), superblock.shards, channels, &listener);
    if started.is_none() {
        warn_of_missing_majority();
        acceptor.only_for_recovery(startup).await?;
    }
    // Before the node is ready, so that the hold covers no new records.
    retention.hold_restored_records().await;
    drop(backend.spawn(retention.run()));
    let trimmer =
        run_queue_trimmer(backend.clone(), router.clone(), first_shard.clone(), context.handle.clone());
    drop(backend.spawn(trimmer));
    let listeners =
        open_kafka_listeners(backend, context, &superblock, &first_shard, channels, &acceptor.addresses)
            .await?;
    let kafka = listeners.as_ref().map(KafkaListeners::addresses).unwrap_or_default();
    let listening = Listening { native: listener.local_addr(), kafka };
    membership.announce(backend, context, &core_shards, &listening).await;
    ShardReporter::start(context, &superblock, &first_shard, router).await;
    context.observer.ready(listening);
    let shards = core_shards.shards();
    let last_count = keep_counting(backend, context.config.data.all());
    while !context.handle.is_stopped() {
        context.handle.beat(router.core());
        shards.iter().for_each(|shard| context.handle.exchange_settings(shard));
        mode.refuse_if_unsecured().await?;
        report_if_requested(backend, router, &context.handle, &context.open_connections, || shards.clone())
            .await;
        backend.sleep(HEARTBEAT_INTERVAL).await;
    }
    if context.config.cluster.is_some() {
        transfer_leadership(backend, router, superblock.shards).await;
    }
    mode.follow().await;
    membership.close();
    listener.close();
    listeners.iter().for_each(KafkaListeners::close);
    channels.broadcast(|| CoreMessage::Stop);
    core_shards.close().await;
    channels.wait_for_others_to_close().await;
    last_count.await;
    last_superblock_check.await;
    drop(directory.locks);
    Ok(())
}

fn warn_of_missing_majority() {
    tracing::warn!(
        "a majority of the cluster's nodes is unreachable; start them, or see `flumen cluster \
         recover` if they are lost"
    );
}

/// Locks and opens the data directory. Everything that can prevent the start is checked before it is
/// formatted.
async fn open_data_directory<B: IoBackend>(
    backend: &B,
    context: &NodeContext,
) -> Result<(DataDirectory, Option<Marker>)> {
    let (lock, names) = claim_directory(backend, &context.config).await?;
    if context.config.security.is_none() {
        security::refuse_without_security(&context.config.data, &names)?;
    }
    ports::try_all(backend, &context.config, context.cores).await?;
    let marker = security::prepare_directory(backend, context, &names).await?;
    let progress = |done, total| context.observer.formatting(done, total);
    Ok((open_claimed(backend, &context.config, lock, progress).await?, marker))
}

/// Starts accepting native clients, and sends each to the core of its shard.
fn accept_native<B: IoBackend>(
    context: &NodeContext,
    (first_shard, router): (&Rc<Shard<B>>, &Rc<Router<B>>),
    shards: u16,
    channels: &Channels<B>,
    listener: &Rc<B::Listener>,
) -> Rc<Acceptor<B>> {
    let routes = router.clone();
    let to = channels.clone();
    let send = move |shard, handoff| to.send(routes.core_of(shard), CoreMessage::Serve(shard, handoff));
    let security = context.config.node_security();
    let open = context.open_connections.clone();
    let acceptor = Acceptor::new(first_shard.clone(), shards, security, open, send);
    let handle = context.handle.clone();
    drop(first_shard.backend().spawn(acceptor.clone().run(listener.clone(), move || handle.is_stopped())));
    acceptor
}

/// Transfers leadership on all shards concurrently, while their clients are still served.
async fn transfer_leadership<B: IoBackend>(backend: &B, router: &Rc<Router<B>>, shards: u16) {
    let transfers = (0..shards).map(|shard| backend.spawn(router.call(ShardId(shard), TransferLeadership)));
    for transfer in transfers.collect::<Vec<_>>() {
        let _ = transfer.await;
    }
}

/// Handles the messages for the first core.
async fn receive_messages<B: IoBackend>(core_shards: Rc<CoreShards<B>>, channels: Channels<B>) {
    while let Some(message) = channels.receive().await {
        core_shards.handle(message);
    }
}

/// The queue of metadata updates for each shard: its inbox if it is on this core, or else a queue that is
/// forwarded to its core.
fn inboxes<B: IoBackend>(
    backend: &B,
    superblock: &Superblock,
    core_shards: &CoreShards<B>,
    router: &Router<B>,
    channels: &Channels<B>,
) -> Vec<LocalQueue<MetadataUpdate>> {
    let inbox = |id: ShardId| {
        core_shards.inbox(id).cloned().unwrap_or_else(|| {
            let core = router.core_of(id);
            let channels = channels.clone();
            let queue = LocalQueue::unbounded();
            let updates = queue.clone();
            drop(backend.spawn(async move {
                while let Some(update) = updates.pop().await {
                    channels.send(core, CoreMessage::Metadata(id, update));
                }
            }));
            queue
        })
    };
    (0..superblock.shards).map(ShardId).map(inbox).collect()
}

/// Opens the Kafka listeners, if any are configured.
async fn open_kafka_listeners<B: IoBackend>(
    backend: &B,
    context: &NodeContext,
    superblock: &Superblock,
    first_shard: &Rc<Shard<B>>,
    channels: &Channels<B>,
    addresses: &Rc<ClientAddresses>,
) -> Result<Option<KafkaListeners<B>>> {
    let Some(config) = &context.config.kafka else { return Ok(None) };
    let data = context.config.data.texts();
    // The addresses were free a moment ago, so the process that took one may release it again.
    let listeners = KafkaListeners::open(backend, config, context.cores, superblock, data).await;
    let listeners = listeners.map_err(|error| Error::new(Code::Busy, error.message))?;
    let handle = context.handle.clone();
    listeners.accept(first_shard, context, channels, addresses, move || handle.is_stopped());
    Ok(Some(listeners))
}

async fn other_core<B: IoBackend>(
    backend: &B,
    context: &NodeContext,
    router: &Rc<Router<B>>,
    channels: &Channels<B>,
) {
    let is_running = Rc::new(Cell::new(true));
    let shards = Rc::new(RefCell::new(Vec::new()));
    drop(backend.spawn(run_heartbeat(
        backend.clone(),
        router.clone(),
        context.clone(),
        is_running.clone(),
        shards.clone(),
    )));
    let mut core_shards: Option<CoreShards<B>> = None;
    while let Some(message) = channels.receive().await {
        match (message, &core_shards) {
            (CoreMessage::Stop, _) => break,
            (CoreMessage::Open(superblock), _) => {
                let cluster = context.config.cluster.as_ref();
                let peers = cluster.map(|cluster| Rc::new(PeerLinks::new(context, cluster, &superblock)));
                match CoreShards::open(backend, context, &superblock, router, channels, peers).await {
                    Ok(opened) => {
                        *shards.borrow_mut() = opened.shards();
                        core_shards = Some(opened);
                    }
                    Err(error) => context.observer.failed(error),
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
    is_running.set(false);
}

async fn run_heartbeat<B: IoBackend>(
    backend: B,
    router: Rc<Router<B>>,
    context: NodeContext,
    is_running: Rc<Cell<bool>>,
    shards: Rc<RefCell<Vec<Rc<Shard<B>>>>>,
) {
    while is_running.get() {
        context.handle.beat(router.core());
        shards.borrow().iter().for_each(|shard| context.handle.exchange_settings(shard));
        report_if_requested(&backend, &router, &context.handle, &context.open_connections, || {
            shards.borrow().clone()
        })
        .await;
        backend.sleep(HEARTBEAT_INTERVAL).await;
    }
}
