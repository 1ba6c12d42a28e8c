//! The one question at the door of a cluster: "who am I, and who are you all?" An empty directory gets a number by it. A member asks
//! when it hears of no controller, since all whom it knew may have been replaced while it was away; so it also learns that it was
//! removed. Both sides of such an inquiry learn each other's current address.

use crate::addresses::try_each;
use crate::assembly::Common;
use crate::cluster::ClusterConfig;
use crate::peers::PeerLinks;
use bytes::Bytes;
use flumen_cores::{ChangeMetadata, Router};
use flumen_engine::Shard;
use flumen_engine::metadata::{Address, Join, Member, MetadataView, NodeState, Reshape};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Kind, NodeId, RaftGroupId, Result};
use flumen_peers::{Identity, Roster, inquire};
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;
use uuid::Uuid;

/// Between two tries to join.
const JOIN_AGAIN: Duration = Duration::from_millis(250);
/// So many tries in vain go by between two lines in the log.
const TELL_EVERY: usize = 40;
/// How often a member looks whether it is one.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// After so many looks one that does not vote asks around, whatever it believes.
const DOUBT_EVERY: usize = 5;

/// The nodes of a cluster, as one of them knows.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub(crate) struct Roll {
    pub(crate) cluster: Uuid,
    /// Of the metadata; 0 before their birth.
    pub(crate) version: u64,
    pub(crate) nodes: Vec<Listed>,
}

/// A node that may speak.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) node: NodeId,
    pub(crate) directory: Uuid,
    pub(crate) is_later: bool,
    pub(crate) address: Option<Address>,
}

impl Roll {
    pub(crate) fn of(view: &MetadataView) -> Roll {
        let nodes = view.nodes().iter().filter(|node| node.state != NodeState::Lost);
        let nodes = nodes.map(|node| Listed {
            node: node.id,
            directory: node.directory,
            is_later: node.is_later,
            address: node.peer_address().cloned(),
        });
        Roll {
            cluster: view.identity().map(|birth| birth.cluster).unwrap_or_default(),
            version: view.version(),
            nodes: nodes.collect(),
        }
    }

    fn number_of(&self, directory: Uuid) -> Option<NodeId> {
        self.nodes.iter().find(|listed| listed.directory == directory).map(|listed| listed.node)
    }
}

/// What is said to whoever asks. The question is where the others reach him.
#[derive(Archive, Serialize, Deserialize, Debug)]
enum Said {
    Nodes(Roll),
    /// He was a node of this cluster.
    Removed,
    Refused(Error),
}

fn is_out(view: &MetadataView, node: NodeId) -> bool {
    view.is_removed(node) || view.node(node).is_some_and(|node| node.state == NodeState::Lost)
}

fn unreadable(_: Failure) -> Error {
    Error::new(Code::InvalidRequest, "what another node says cannot be read: let all have the same release")
}

/// Answers the inquiries of other nodes.
pub(crate) struct InquiryHandler<B: IoBackend> {
    pub(crate) cluster: ClusterConfig,
    pub(crate) peers: Weak<PeerLinks<B>>,
    pub(crate) shard: Weak<Shard<B>>,
    pub(crate) router: Weak<Router<B>>,
}

impl<B: IoBackend> InquiryHandler<B> {
    pub(crate) async fn answer(self: Rc<Self>, who: Identity, question: Bytes) -> Vec<u8> {
        let said = match rkyv::from_bytes::<Address, Failure>(&question) {
            Ok(address) => self.admit(who, address).await,
            Err(failure) => Err(unreadable(failure)),
        };
        rkyv::to_bytes::<Failure>(&said.unwrap_or_else(Said::Refused))
            .expect("memory takes whatever it is given")
            .to_vec()
    }

    async fn admit(&self, who: Identity, address: Address) -> Result<Said> {
        let (Some(peers), Some(shard), Some(router)) =
            (self.peers.upgrade(), self.shard.upgrade(), self.router.upgrade())
        else {
            return Err(Error::new(Code::Closed, "the node is closing"));
        };
        let control = shard.require_controller()?;
        let (view, id) = (control.view(), who.node.unwrap_or_default());
        peers.discover(&self.cluster, &view, &who, address.clone());
        if !view.is_cluster() || view.node(shard.node()).is_none_or(|own| own.peer_address().is_none()) {
            return Err(Error::new(Code::NotReady, "the node there is still starting"));
        }
        let is_elsewhere = view.node(id).is_some_and(|node| {
            node.directory == who.directory && node.offline && node.peer_address() != Some(&address)
        });
        let member =
            Member { id, directory: who.directory, shards: who.shards, batch_bytes_max: who.batch_bytes_max };
        let join = Reshape::Join(Join { member, peers: address, takes_share: shard.limits().auto_balance });
        let join = async move { router.call_controller(ChangeMetadata(Box::new(join.into()))).await };
        match who.cluster {
            None => join.await?,
            Some(cluster) if Some(cluster) != view.identity().map(|birth| birth.cluster) => {}
            Some(_) if is_out(&view, id) => return Ok(Said::Removed),
            // It cannot announce its address before the controller reaches it. The response must not wait for a controller.
            Some(_) if is_elsewhere && view.has_reassignments() => drop(shard.backend().spawn(join)),
            Some(_) => {}
        }
        // A controller soon records all addresses. Until there is one, nodes that only know this one learn of each other here.
        Ok(Said::Nodes(match shard.leader_of(RaftGroupId::METADATA) {
            Some(_) => Roll::of(&control.view()),
            None => peers.member_list_with_discovered(&control.view()),
        }))
    }
}

async fn ask<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Roster,
    address: SocketAddr,
) -> Result<(Identity, Said)> {
    let question =
        rkyv::to_bytes::<Failure>(&cluster.own_address()).expect("memory takes whatever it is given");
    let (who, answer) = inquire(backend, roster, address, &question).await?;
    Ok((who, rkyv::from_bytes::<Said, Failure>(&answer).map_err(unreadable)?))
}

/// Asks for a number until there is one.
///
/// # Errors
/// The cluster refuses for a reason that no time mends, or `is_over` says that the node ends.
pub(crate) async fn apply<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Roster,
    is_over: impl Fn() -> bool,
) -> Result<(NodeId, Roll)> {
    for (tried, at) in cluster.join.iter().cycle().enumerate().take_while(|_| !is_over()) {
        // A name may stand for several nodes, of which only some can admit this one yet.
        let apply_at = async |address| match ask(backend, cluster, roster, address).await?.1 {
            Said::Refused(error) => Err(error),
            said => Ok(said),
        };
        match try_each(&*cluster.names, at, apply_at).await {
            Ok(Said::Nodes(roll)) if let Some(node) = roll.number_of(roster.me().directory) => {
                return Ok((node, roll));
            }
            Err(error) if error.kind() == Kind::Invalid || error.code == Code::LimitReached => {
                return Err(Error::new(
                    Code::InvalidSetting,
                    format!("cannot join the cluster at {at}: {}", error.message),
                ));
            }
            Err(error) if tried % TELL_EVERY < cluster.join.len() => {
                tracing::warn!(%at, %error, "cannot join yet: --join takes the address that a running node has as its --peer");
            }
            _ => {}
        }
        backend.sleep(JOIN_AGAIN).await;
    }
    Err(Error::new(Code::Closed, "the node was told to end"))
}

/// Sends inquiries whenever this node may be out of date. Ends the node when it belongs to the cluster no more.
pub(crate) struct Inquirer<B: IoBackend> {
    backend: B,
    common: Common,
    peers: Rc<PeerLinks<B>>,
    shard: Weak<Shard<B>>,
    /// Addresses from the latest response that the metadata here do not have. They count only once a node answers there.
    hints: RefCell<Vec<Address>>,
    /// Why the node must end, once a response has shown it.
    fatal: RefCell<Option<String>>,
}

impl<B: IoBackend> Inquirer<B> {
    pub(crate) fn new(
        backend: B,
        common: Common,
        peers: Rc<PeerLinks<B>>,
        shard: Weak<Shard<B>>,
    ) -> Rc<Self> {
        Rc::new(Inquirer {
            backend,
            common,
            peers,
            shard,
            hints: RefCell::default(),
            fatal: RefCell::default(),
        })
    }

    /// Sends at most one periodic inquiry a second, to one candidate after the other, until the node ends.
    pub(crate) async fn run(self: Rc<Self>) {
        let Some(cluster) = &self.common.config.cluster else { return };
        let mut asked = 0;
        for turn in 0.. {
            let Some(shard) = self.shard.upgrade().filter(|_| !self.common.handle.is_stopped()) else {
                return;
            };
            let Some(view) = shard.controller().map(|control| control.view()) else { return };
            if let Some(message) =
                self.fatal.take().or_else(|| is_out(&view, shard.node()).then(|| self.removed()))
            {
                return self.common.observer.failed(Error::new(Code::InvalidSetting, message));
            }
            let targets = self.targets(cluster, &shard, &view, turn);
            drop(shard);
            if !targets.is_empty() {
                // In the background: an old address may drop packets, and must not delay the other candidates.
                drop(self.backend.spawn(self.clone().inquire(targets[asked % targets.len()], view)));
                asked += 1;
            }
            self.backend.sleep(LOOK_EVERY).await;
        }
    }

    /// The addresses that are worth an inquiry now.
    fn targets(
        &self,
        cluster: &ClusterConfig,
        shard: &Shard<B>,
        view: &MetadataView,
        turn: usize,
    ) -> Vec<SocketAddr> {
        let me = shard.node();
        // One that does not vote never misses its leader.
        let doubts =
            turn.is_multiple_of(DOUBT_EVERY) && view.has_reassignments() && !shard.voters().contains(&me);
        // Until its new address is committed, it may hear a controller that it cannot reach.
        let recorded = view.node(me).and_then(|own| own.peer_address());
        let has_moved = recorded.is_some_and(|recorded| *recorded != cluster.own_address());
        let is_led = shard.leader_of(RaftGroupId::METADATA).is_some() && !doubts && !has_moved;
        // Those who are away may have given this node up, and gone on.
        let others = view.nodes().iter().filter(|node| node.id != me && (!is_led || node.offline));
        let is_new = view.nodes().len() == 1 && turn < 2 * cluster.join.len();
        let hints = self.hints.borrow();
        let seeds = cluster.join.iter().filter(|_| !is_led || is_new);
        let all = seeds
            .chain(hints.iter().filter(|_| !is_led))
            .chain(others.filter_map(|node| node.peer_address()));
        all.flat_map(|at| cluster.names.find_all(&at.host, at.port)).collect()
    }

    async fn inquire(self: Rc<Self>, address: SocketAddr, view: MetadataView) {
        let Some(cluster) = &self.common.config.cluster else { return };
        let Ok((who, said)) = ask(&self.backend, cluster, self.peers.roster(), address).await else { return };
        let reached = Address { host: address.ip().to_string(), port: address.port() };
        self.peers.discover(cluster, &view, &who, reached);
        match said {
            Said::Removed => drop(self.fatal.replace(Some(self.removed()))),
            Said::Nodes(roll) if Some(roll.cluster) == self.peers.roster().me().cluster => {
                let others =
                    roll.nodes.iter().filter(|listed| Some(listed.node) != self.peers.roster().me().node);
                let moved = others.filter_map(|Listed { node, address, .. }| {
                    address.clone().filter(|address| {
                        view.node(*node).and_then(|node| node.peer_address()) != Some(address)
                    })
                });
                self.hints.replace(moved.collect());
                self.peers.update_member_list(roll);
            }
            Said::Nodes(Roll { cluster, .. }) if view.nodes().len() == 1 => {
                let data = self.common.config.data.display();
                self.fatal.replace(Some(format!(
                    "{data} is a cluster of its own, and cannot join cluster {cluster}: give this node an empty directory"
                )));
            }
            _ => {}
        }
    }

    fn removed(&self) -> String {
        let (me, data) =
            (self.peers.roster().me().node.unwrap_or_default(), self.common.config.data.display());
        format!(
            "node {me} was removed from its cluster: to use this machine again, empty {data} and start it with --join"
        )
    }
}
