//! A node's cores at work. The first one owns the directory, shard 0 and the door; every core opens its shards,
//! follows the metadata and serves the connections that want them. Shards are not CPUs: fewer cores than shards
//! each take several.

use crate::directory::{open_taken, take};
use crate::kafka::Doors;
use crate::membership::{Membership, carry_wishes};
use crate::peers::PeerSide;
use crate::queues::run_queues;
use crate::report::report_if_wanted;
use crate::retention::RetentionTask;
use crate::stalls::Stalls;
use crate::word::{Lines, Word};
use crate::{Handle, Listening, NodeConfig, Observer, ports};
use flumen_cores::{Ends, HandOver, Router, weave};
use flumen_engine::Shard;
use flumen_engine::control::Follow;
use flumen_io::local::{LocalQueue, timeout};
use flumen_io::{Host, Listener, Machine};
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
pub type Main<H> = Box<dyn FnOnce(H) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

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
) -> Vec<Main<M::Host>> {
    let common = Common { config, cores, observer, handle, open: Arc::default(), recovered: Arc::default() };
    let mains = weave(machine, cores).into_iter().map(|ends| -> Main<M::Host> {
        let common = common.clone();
        Box::new(move |host| Box::pin(run_core(host, common, ends)))
    });
    mains.collect()
}

async fn run_core<H: Host>(host: H, common: Common, ends: Ends<H, Word<H::Parts>>) {
    let (router, lines) = ends.connect(&host);
    // Not the host's number: other nodes may run on the same machine.
    match router.core() {
        0 => first_core(&host, &common, &router, &lines).await,
        _ => other_core(&host, &common, &router, &lines).await,
    }
    lines.close().await;
}

async fn first_core<H: Host>(host: &H, common: &Common, router: &Rc<Router<H>>, lines: &Lines<H>) {
    if let Err(error) = serve(host, common, router, lines).await {
        common.observer.failed(error);
        lines.say_to_others(|| Word::Stop);
    }
}

async fn serve<H: Host>(host: &H, common: &Common, router: &Rc<Router<H>>, lines: &Lines<H>) -> Result<()> {
    let observer = &common.observer;
    let lock = take(host, &common.config).await?;
    ports::try_all(host, &common.config, common.cores).await?;
    let found =
        open_taken(host, &common.config, lock, |done, total| observer.formatting(done, total)).await?;
    let membership = Membership::take(host, common, found.superblock, lines).await?;
    let superblock = membership.superblock().clone();
    observer.recovering(0, superblock.shards.into());
    lines.say_to_others(|| Word::Open(Box::new(superblock.clone())));
    let stalls = Rc::new(Stalls::open(host, common, &superblock, router, lines, membership.peers()).await?);
    let control = stalls.control().clone();
    let retention = RetentionTask::load(common, &control, router, lines, found.is_new).await;
    let wishes = control.control_or_refuse()?.wishes().clone();
    drop(host.spawn(carry_wishes(host.clone(), router.clone(), wishes)));
    control.control_or_refuse()?.connect(inboxes(host, &superblock, &stalls, router, lines));
    drop(host.spawn(listen(stalls.clone(), lines.clone())));
    let mut beginning = pin!(membership.begin(host, common, &control, router, lines));
    let begun = match common.config.cluster {
        Some(_) => timeout(host, BEGINS_WITHIN, &mut beginning).await.ok().transpose()?,
        None => Some((&mut beginning).await?),
    };

    let listener = Rc::new(ports::listen(host, common.config.native).await?);
    let (way, to) = (router.clone(), lines.clone());
    let send = move |shard, handoff| to.say(way.core_of(shard), Word::Serve(shard, handoff));
    let acceptor = Acceptor::new(control.clone(), superblock.shards, common.open.clone(), send);
    let handle = common.handle.clone();
    drop(host.spawn(acceptor.clone().run(listener.clone(), move || handle.is_stopped())));
    if begun.is_none() {
        tracing::warn!(
            "most nodes of the cluster do not answer: start them, or see `flumen cluster recover` if they are lost"
        );
        acceptor.only_for_recovery(beginning).await?;
    }
    drop(host.spawn(retention.run()));
    drop(host.spawn(run_queues(host.clone(), router.clone(), control.clone(), common.handle.clone())));
    let doors = open_doors(host, common, &superblock, &control, lines).await?;
    let kafka = doors.as_ref().map(Doors::addresses).unwrap_or_default();
    let listening = Listening { native: listener.local_addr(), kafka };
    membership.announce(host, common, &control, &listening).await;
    common.observer.ready(listening);
    while !common.handle.is_stopped() {
        common.handle.beat(router.core());
        report_if_wanted(host, router, &common.handle, &common.open, || stalls.shards()).await;
        host.sleep(BEAT_EVERY).await;
    }
    if common.config.cluster.is_some() {
        // All shards at once, while their clients are still served.
        let asked = (0..superblock.shards).map(|shard| host.spawn(router.ask(ShardId(shard), HandOver)));
        for left in asked.collect::<Vec<_>>() {
            let _ = left.await;
        }
    }
    membership.close();
    listener.close();
    doors.iter().for_each(Doors::close);
    lines.say_to_others(|| Word::Stop);
    stalls.close().await;
    lines.alone().await;
    drop(found.lock);
    Ok(())
}

/// Takes in what is said to the first core.
async fn listen<H: Host>(stalls: Rc<Stalls<H>>, lines: Lines<H>) {
    while let Some(word) = lines.hear().await {
        stalls.take(word);
    }
}

/// Where each shard takes its news from: its own queue here, or one that is carried to its core.
fn inboxes<H: Host>(
    host: &H,
    superblock: &Superblock,
    stalls: &Stalls<H>,
    router: &Router<H>,
    lines: &Lines<H>,
) -> Vec<LocalQueue<Follow>> {
    let inbox = |id: ShardId| {
        stalls.inbox(id).cloned().unwrap_or_else(|| {
            let (core, lines, queue) = (router.core_of(id), lines.clone(), LocalQueue::unbounded());
            let news = queue.clone();
            drop(host.spawn(async move {
                while let Some(follow) = news.pop().await {
                    lines.say(core, Word::Follow(id, follow));
                }
            }));
            queue
        })
    };
    (0..superblock.shards).map(ShardId).map(inbox).collect()
}

/// Listens for Kafka's clients, if the node speaks with them.
async fn open_doors<H: Host>(
    host: &H,
    common: &Common,
    superblock: &Superblock,
    control: &Rc<Shard<H>>,
    lines: &Lines<H>,
) -> Result<Option<Doors<H>>> {
    let Some(config) = &common.config.kafka else { return Ok(None) };
    let data = common.config.data.display().to_string();
    // Its addresses were free a moment ago: whoever took one may go again.
    let doors = Doors::open(host, config, common.cores, superblock, data).await;
    let doors = doors.map_err(|error| Error::new(Code::Busy, error.message))?;
    let handle = common.handle.clone();
    doors.accept(control, common, lines, move || handle.is_stopped());
    Ok(Some(doors))
}

async fn other_core<H: Host>(host: &H, common: &Common, router: &Rc<Router<H>>, lines: &Lines<H>) {
    let beating = Rc::new(Cell::new(true));
    let shards = Rc::new(RefCell::new(Vec::new()));
    drop(host.spawn(beat(host.clone(), router.clone(), common.clone(), beating.clone(), shards.clone())));
    let mut stalls: Option<Stalls<H>> = None;
    while let Some(word) = lines.hear().await {
        match (word, &stalls) {
            (Word::Stop, _) => break,
            (Word::Open(superblock), _) => {
                let cluster = common.config.cluster.as_ref();
                let peers = cluster.map(|cluster| Rc::new(PeerSide::new(cluster, &superblock)));
                match Stalls::open(host, common, &superblock, router, lines, peers).await {
                    Ok(opened) => {
                        *shards.borrow_mut() = opened.shards();
                        stalls = Some(opened);
                    }
                    Err(error) => common.observer.failed(error),
                }
            }
            (word, Some(stalls)) => stalls.take(word),
            _ => {}
        }
    }
    shards.take();
    if let Some(stalls) = stalls {
        stalls.close().await;
    }
    beating.set(false);
}

async fn beat<H: Host>(
    host: H,
    router: Rc<Router<H>>,
    common: Common,
    beating: Rc<Cell<bool>>,
    shards: Rc<RefCell<Vec<Rc<Shard<H>>>>>,
) {
    while beating.get() {
        common.handle.beat(router.core());
        report_if_wanted(&host, &router, &common.handle, &common.open, || shards.borrow().clone()).await;
        host.sleep(BEAT_EVERY).await;
    }
}
