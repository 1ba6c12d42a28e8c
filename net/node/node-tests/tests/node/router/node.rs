//! A test node on the simulated machine: one shard per core and no servers. The first core sends the
//! requests.

use flumen_controller::ControllerService;
use flumen_engine::controller::{MetadataUpdate, ShardReport};
use flumen_engine::{Shard, ShardConfig};
use flumen_io::local::LocalQueue;
use flumen_io::mem::{MemBackend, MemMachine, MemWorld, Outcome};
use flumen_io::{IoBackend, Machine};
use flumen_log::{ShardLogSpec, journal};
use flumen_model::node::limits::{BLOCK_BYTES, JOURNAL_FILES, Limits};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, NodeId, RaftGroupId, ShardId};
use flumen_rpc::{ChannelEnds, CoreChannels, LeaderEpochs, Router, create_channels};
use flumen_service::ShardService;
use flumen_simulated_node::{follow_metadata, open_shard, start_shard};
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

const NODE: Uuid = Uuid::from_u128(7);
/// Longer than any test takes; a fetch that is never completed waits for a minute.
const TIME_LIMIT: Duration = Duration::from_secs(100);

/// The test's messages between cores.
pub enum CoreMessage {
    Follow(MetadataUpdate),
    Report(ShardReport),
    /// Send this many requests for unknown partitions to the first core's shard.
    Request(u64),
    /// Shut down cleanly.
    Stop,
    /// Stop abruptly, dropping everything in progress.
    Vanish,
}

type Inboxes = Vec<LocalQueue<MetadataUpdate>>;
type Main = Box<dyn FnOnce(MemBackend) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// One core.
pub struct Node {
    pub backend: MemBackend,
    pub router: Rc<Router<MemBackend>>,
    pub channels: Rc<CoreChannels<CoreMessage>>,
    shard: Rc<Shard<MemBackend>>,
    inbox: LocalQueue<MetadataUpdate>,
    cores: usize,
}

impl Node {
    async fn open(backend: MemBackend, ends: ChannelEnds<MemBackend, CoreMessage>, cores: usize) -> Node {
        let (router, channels) = ends.connect(&backend);
        let limits = Limits::simulation();
        let core = backend.core().0;
        let log = ShardLogSpec {
            dir: PathBuf::from(format!("/data/shard-{core:02}")),
            superblock_dir: "/data".into(),
            directory_id: NODE,
            shard: ShardId(core as u16),
            journal_file_bytes: limits.journal_bytes / JOURNAL_FILES as u64,
            journal_files: JOURNAL_FILES,
            reserve_bytes: BLOCK_BYTES as u64,
            limits,
        };
        backend.create_dir_all(&log.dir).await.unwrap();
        journal::format(&backend, &log.journal_spec(), |_, _| {}).await.unwrap();
        if core == 0 {
            crate::common::create_superblock(&backend, &log, 0).await;
        }
        let config = ShardConfig {
            drive: Default::default(),
            node: NodeId::FIRST,
            members: vec![NodeId::FIRST],
            log,
            topic_defaults: TopicSettings::default(),
            seed: 1,
        };
        let shard = open_shard(backend.clone(), config).await.unwrap();
        start_shard(&shard, Rc::new(|error| panic!("the log failed: {error}")));
        let inbox = LocalQueue::unbounded();
        let say = channels.clone();
        let report = move |report| say.send(0, CoreMessage::Report(report));
        drop(backend.spawn(follow_metadata(shard.clone(), inbox.clone(), Rc::new(report))));
        let controller = (core == 0).then(|| ControllerService::new(shard.clone(), &router));
        router.open(ShardService::start(shard.clone(), &router, controller, None));
        Node { backend, router, channels, shard, inbox, cores }
    }

    /// Starts the controller and has all shards follow the metadata, so that topics can be created.
    pub async fn lead(&self) {
        let inboxes: Inboxes = (0..self.cores).map(|_| LocalQueue::unbounded()).collect();
        for (core, inbox) in inboxes.iter().cloned().enumerate() {
            let channels = self.channels.clone();
            drop(self.backend.spawn(async move {
                while let Some(follow) = inbox.pop().await {
                    channels.send(core, CoreMessage::Follow(follow));
                }
            }));
        }
        self.shard.require_controller().unwrap().connect(inboxes);
        self.shard
            .start_standalone(NODE, NODE, self.cores as u16, flumen_engine::Level::NEWEST)
            .await
            .unwrap();
    }

    /// Sends concurrent requests for unknown partitions to a shard.
    pub async fn request_unknown_partitions(&self, shard: ShardId, count: u64) {
        let raft_groups = (1_000..1_000 + count).map(RaftGroupId);
        let call: Vec<_> =
            raft_groups.map(|raft_group| self.router.call(shard, LeaderEpochs(vec![raft_group]))).collect();
        for call in call {
            assert_eq!(call.await.unwrap()[0].as_ref().unwrap_err().code, Code::UnknownTopic);
        }
    }

    async fn serve(&self) {
        while let Some(message) = self.channels.receive().await {
            match message {
                CoreMessage::Follow(follow) => drop(self.inbox.try_push(follow)),
                CoreMessage::Report(report) => {
                    if let Some(controller) = self.shard.controller() {
                        controller.handle_report(report);
                    }
                }
                CoreMessage::Request(count) => self.request_unknown_partitions(ShardId(0), count).await,
                CoreMessage::Stop => break,
                CoreMessage::Vanish => return,
            }
        }
        self.inbox.close();
        self.router.close();
        self.shard.close();
        self.shard.ended().await;
        self.router.shut_down();
    }
}

/// Runs the cores until `script` finishes on the first one. The last core starts after `late`.
pub fn run<F: Future<Output = ()> + 'static>(
    (seed, cores, late): (u64, usize, Duration),
    world: &MemWorld,
    script: impl FnOnce(Rc<Node>) -> F + Send + 'static,
) {
    let mut machine = MemMachine::new(world.clone(), seed).stop_after(TIME_LIMIT);
    let mut all = create_channels(&mut machine, cores).into_iter();
    let ends = all.next().unwrap();
    let mut mains: Vec<Main> = vec![Box::new(move |backend| {
        Box::pin(async move {
            let node = Rc::new(Node::open(backend.clone(), ends, cores).await);
            let server = node.clone();
            let served = backend.spawn(async move { server.serve().await });
            script(node.clone()).await;
            (0..cores).rev().for_each(|core| node.channels.send(core, CoreMessage::Stop));
            served.await;
            node.channels.wait_for_others_to_close().await;
            node.channels.close().await;
        })
    })];
    mains.extend((1..cores).zip(all).map(|(core, ends)| -> Main {
        Box::new(move |backend| {
            Box::pin(async move {
                if core + 1 == cores {
                    backend.sleep(late).await;
                }
                let node = Node::open(backend, ends, cores).await;
                node.serve().await;
                node.channels.close().await;
            })
        })
    }));
    machine.run(mains).unwrap();
    assert_eq!(world.last_run().unwrap().outcome, Outcome::Finished, "a task never finished");
}
