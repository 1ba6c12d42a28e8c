//! The running shards of one core, with their inputs: metadata updates and client connections.

use crate::NodeConfig;
use crate::assembly::NodeContext;
use crate::cluster::cluster_id;
use crate::core_message::{Channels, CoreMessage};
use crate::directory::drive_records::{DriveRecords, record_failure};
use crate::directory::shard_spec;
use crate::heartbeats::NodeHeartbeats;
use crate::kafka::KafkaFrontend;
use crate::old_copies::OldCopyCheck;
use crate::peers::PeerLinks;
use flumen_controller::{ControllerService, ReassignmentManager};
use flumen_engine::controller::MetadataUpdate;
use flumen_engine::{Shard, ShardConfig};
use flumen_io::IoBackend;
use flumen_io::local::LocalQueue;
use flumen_log::superblock::Superblock;
use flumen_mirror::MirrorService;
use flumen_model::{NodeId, Result, ShardId};
use flumen_native_server::{Handoff, Server, ServerStatus};
use flumen_rpc::{CONTROLLER, MetadataVersion, Router};
use flumen_service::ShardService;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering;

/// The maximum number of connections queued for a shard.
const INCOMING_MAX: usize = 4096;

/// One shard with its native server and input queues.
struct RunningShard<B: IoBackend> {
    shard: Rc<Shard<B>>,
    server: Rc<Server<B>>,
    incoming: LocalQueue<Handoff<B::Parts>>,
    inbox: LocalQueue<MetadataUpdate>,
}

/// All shards of one core.
pub(crate) struct CoreShards<B: IoBackend> {
    shards: BTreeMap<ShardId, RunningShard<B>>,
    router: Rc<Router<B>>,
    kafka: Option<KafkaFrontend<B>>,
    /// The links to other nodes; `None` on a standalone node.
    peers: Option<Rc<PeerLinks<B>>>,
    /// On the first core of a member.
    old_copies: Option<Rc<OldCopyCheck<B>>>,
}

impl<B: IoBackend> CoreShards<B> {
    /// Opens this core's shards and starts their tasks.
    pub(crate) async fn open(
        backend: &B,
        context: &NodeContext,
        superblock: &Superblock,
        router: &Rc<Router<B>>,
        channels: &Channels<B>,
        peers: Option<Rc<PeerLinks<B>>>,
    ) -> Result<CoreShards<B>> {
        let mut opened = CoreShards {
            shards: BTreeMap::new(),
            router: router.clone(),
            kafka: None,
            peers,
            old_copies: None,
        };
        let here = opened.router.core();
        opened.peers.iter().for_each(|peers| peers.connect_core(backend, &opened.router));
        let mine = (0..superblock.shards).map(ShardId).filter(|id| opened.router.core_of(*id) == here);
        for id in mine.collect::<Vec<_>>() {
            let running = open_shard(backend, context, superblock, id, &opened.router, channels).await?;
            if let Some(peers) = &opened.peers {
                let heartbeats = (id == CONTROLLER).then(|| {
                    let check = opened.old_copies.insert(OldCopyCheck::start(backend, context, superblock));
                    NodeHeartbeats::new(backend, channels, context.cores, check.clone())
                });
                peers.connect(backend, &opened.router, &running.shard, heartbeats);
                running.shard.jobs().leaders.start();
                let router = opened.router.clone();
                drop(
                    backend.spawn(
                        running
                            .shard
                            .clone()
                            .run_reconfigurations(move || Box::pin(router.call_controller(MetadataVersion))),
                    ),
                );
                running.shard.jobs().scrubber.start();
            }
            start_services(context, &opened.router, &running.shard);
            opened.shards.insert(id, running);
        }
        if context.config.kafka.is_some() {
            let own = opened.shards.values().next().expect("a core has a shard");
            opened.kafka = Some(KafkaFrontend::start(context, &own.shard, &opened.router, channels));
        }
        Ok(opened)
    }

    /// Shard 0, which has the metadata and offsets Raft groups. First core only.
    pub(crate) fn first_shard(&self) -> &Rc<Shard<B>> {
        &self.shards[&CONTROLLER].shard
    }

    /// `None` on a standalone node. First core only.
    pub(crate) fn old_copies(&self) -> Option<&Rc<OldCopyCheck<B>>> {
        self.old_copies.as_ref()
    }

    /// Gives the other nodes a moment to show that this one runs on an old copy. First core only.
    pub(crate) async fn wait_for_confirmation(&self, is_new: bool) {
        if let (Some(check), Some(peers)) = (&self.old_copies, &self.peers)
            && !is_new
            && (self.first_shard().view().nodes().len() > 1 || check.has_join())
        {
            let controller = self.first_shard().controller();
            let has_diverged = || controller.as_ref().is_some_and(|one| one.metadata.has_diverged());
            check.wait_for_confirmation(peers.roster(), has_diverged).await;
        }
    }

    pub(crate) fn shards(&self) -> Vec<Rc<Shard<B>>> {
        self.shards.values().map(|running| running.shard.clone()).collect()
    }

    /// The queue of metadata updates for a shard of this core.
    pub(crate) fn inbox(&self, shard: ShardId) -> Option<&LocalQueue<MetadataUpdate>> {
        self.shards.get(&shard).map(|running| &running.inbox)
    }

    /// Handles a message for this core. A connection is dropped if its shard's queue is full; the core is
    /// then stalled, which the watchdog detects.
    pub(crate) fn handle(&self, message: CoreMessage<B::Parts>) {
        match message {
            CoreMessage::Metadata(shard, update) => drop(self.shards[&shard].inbox.try_push(update)),
            CoreMessage::Retention(policy) => {
                self.shards
                    .values()
                    .for_each(|running| running.shard.time().set_retention_policy((*policy).clone()));
            }
            CoreMessage::Serve(shard, handoff) => drop(self.shards[&shard].incoming.try_push(handoff)),
            CoreMessage::ServeKafka(arrival) => {
                if let Some(kafka) = &self.kafka {
                    kafka.serve(arrival);
                }
            }
            CoreMessage::Members(members, finalized) => {
                self.peers.iter().for_each(|peers| peers.set_members(&members, finalized));
            }
            CoreMessage::Liveness(update) => {
                update.apply(&self.shards());
                self.kafka.iter().for_each(|kafka| kafka.on_liveness(&update));
            }
            CoreMessage::ServePeer(handoff) => {
                if let Some(peers) = &self.peers {
                    peers.serve(handoff);
                }
            }
            CoreMessage::Report(report) => {
                if let Some(controller) = self.first_shard().controller() {
                    controller.handle_report(report);
                }
            }
            CoreMessage::Open(_) | CoreMessage::Stop => {}
        }
    }

    /// Closes the connections, then the shards, and waits until all queued writes are durable.
    pub(crate) async fn close(&self) {
        for RunningShard { inbox, incoming, server, .. } in self.shards.values() {
            inbox.close();
            incoming.close();
            server.close();
        }
        self.kafka.iter().for_each(KafkaFrontend::close);
        self.router.close();
        self.shards.values().for_each(|running| running.shard.close());
        for running in self.shards.values() {
            running.shard.ended().await;
        }
        self.peers.iter().for_each(|peers| peers.close());
        self.router.shut_down();
        if let Some(check) = &self.old_copies {
            check.finish().await;
        }
    }
}

impl<B: IoBackend> Drop for CoreShards<B> {
    fn drop(&mut self) {
        self.shards.values().for_each(|running| running.shard.drop_waiters());
    }
}

/// Starts a shard's RPC service and, on shard 0, the controller.
fn start_services<B: IoBackend>(context: &NodeContext, router: &Rc<Router<B>>, shard: &Rc<Shard<B>>) {
    let controller = (shard.id() == CONTROLLER).then(|| ControllerService::new(shard.clone(), router));
    shard.jobs().tiering.connect(context.handle.store.clone());
    let mirrors = MirrorService::start(
        shard.clone(),
        router,
        context.handle.source_access.clone(),
        context.handle.mirrors.clone(),
    );
    let service = ShardService::start(shard.clone(), router, controller.clone(), Some(mirrors));
    if let Some(controller) = controller.filter(|_| !router.is_alone()) {
        drop(router.backend().spawn(ReassignmentManager::new(router.clone(), controller).run()));
    }
    router.open(service);
}

async fn open_shard<B: IoBackend>(
    backend: &B,
    context: &NodeContext,
    superblock: &Superblock,
    id: ShardId,
    router: &Rc<Router<B>>,
    channels: &Channels<B>,
) -> Result<RunningShard<B>> {
    let data = context.config.data.clone();
    let index = superblock.layout.directory_of(id);
    let drive = DriveRecords::read(backend, data.all()).await?.state(index);
    if drive.has_failed {
        tracing::error!(shard = id.0, directory = %data.all()[index].display(),
            "the shard is offline because its drive has failed; see `flumen drive --help`");
    }
    let config = ShardConfig {
        drive,
        node: superblock.member.as_ref().map_or(NodeId::FIRST, |member| member.node),
        members: match &superblock.member {
            None => vec![NodeId::FIRST],
            Some(member) if member.joined_later() => Vec::new(),
            Some(member) => member.known.iter().map(|(node, _)| *node).collect(),
        },
        log: shard_spec(&context.config.data, superblock, id, &context.config.limits),
        topic_defaults: context.config.topic_defaults.clone(),
        seed: backend.entropy(),
    };
    let began = backend.now();
    let mut opened = Shard::open(backend.clone(), config.clone()).await;
    if opened.is_err() && release_reserves(backend, context, superblock, index).await {
        opened = Shard::open(backend.clone(), config).await;
    }
    let (shard, scan) = match opened {
        Ok(opened) => opened,
        Err(error) => return Err(record_failure(backend, data.all(), index, error).await),
    };
    tracing::info!(
        shard = id.0,
        ms = backend.now().since(began).as_millis() as u64,
        frames = scan.frames,
        bytes = scan.bytes,
        torn = scan.torn.is_some(),
        corruptions = scan.corruption.len(),
        "shard recovered"
    );
    let observer = context.observer.clone();
    let recovered = context.recovered.fetch_add(1, Ordering::Relaxed) + 1;
    observer.recovering(recovered, superblock.shards.into());
    shard.log().share_device(&context.devices[index]);
    context.handle.exchange_settings(&shard);
    shard.jobs().cleaner.enable(context.cleaner_slots.clone());
    let core = backend.clone();
    shard.start(move |error| match index {
        0 => observer.failed(error),
        _ => drop(
            core.clone()
                .spawn(async move { observer.failed(record_failure(&core, data.all(), index, error).await) }),
        ),
    });
    let status = ServerStatus {
        node: cluster_id(superblock),
        shards: superblock.shards,
        version: context.config.version,
        placement: context.handle.placement.get(usize::from(shard.id().0)).copied().map(Rc::new),
    };
    let server = Server::new(shard.clone(), router.clone(), status, context.quota_buckets.clone());
    let incoming = LocalQueue::bounded(INCOMING_MAX);
    let inbox = LocalQueue::unbounded();
    drop(backend.spawn(server.clone().run(incoming.clone())));
    drop(backend.spawn(server.clone().run_sweeper()));
    let channels = channels.clone();
    let report = move |report| channels.send(0, CoreMessage::Report(report));
    drop(backend.spawn(shard.clone().run_metadata_follower(inbox.clone(), report)));
    Ok(RunningShard { shard, server, incoming, inbox })
}

/// Deletes the reserve files of a full drive, because each start needs space for a journal file. Returns whether
/// the drive was full. The shards create them again once there is space.
async fn release_reserves<B: IoBackend>(
    backend: &B,
    context: &NodeContext,
    superblock: &Superblock,
    drive: usize,
) -> bool {
    let NodeConfig { data, limits, .. } = &context.config;
    let needed = superblock.journal_file_bytes * superblock.shards_in(drive).count() as u64;
    if !backend.space(&data.all()[drive]).await.is_ok_and(|space| space.free < needed) {
        return false;
    }
    tracing::warn!(directory = %data.all()[drive].display(), "the disk is full; using its reserve to start");
    for shard in superblock.shards_in(drive) {
        // Another core may have deleted it.
        let _ = backend.remove_file(&shard_spec(data, superblock, shard, limits).reserve_path()).await;
    }
    true
}
