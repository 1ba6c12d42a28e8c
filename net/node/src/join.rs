//! The one question at the door of a cluster: "who am I, and who are you all?" An empty directory gets a number by it. A member asks
//! when it hears of no controller, since all whom it knew may have been replaced while it was away; so it also learns that it was
//! removed.

use crate::assembly::Common;
use crate::cluster::ClusterConfig;
use crate::peers::PeerSide;
use bytes::Bytes;
use flumen_cores::{ChangeMetadata, Router};
use flumen_engine::Shard;
use flumen_engine::metadata::{Address, Join, Member, MetadataView, NodeState, Reshape};
use flumen_io::Host;
use flumen_model::{Code, Error, GroupId, Kind, NodeId, Result};
use flumen_peers::{Identity, Roster, inquire};
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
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
            cluster: view.birth().map(|birth| birth.cluster).unwrap_or_default(),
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

/// Answers the question.
pub(crate) async fn answer<H: Host>(
    shard: Weak<Shard<H>>,
    router: Weak<Router<H>>,
    who: Identity,
    question: Bytes,
) -> Vec<u8> {
    let said = match (shard.upgrade(), router.upgrade(), rkyv::from_bytes::<Address, Failure>(&question)) {
        (_, _, Err(failure)) => Err(unreadable(failure)),
        (Some(shard), Some(router), Ok(peers)) => admit(&shard, &router, who, peers).await,
        _ => Err(Error::new(Code::Closed, "the node is closing")),
    };
    rkyv::to_bytes::<Failure>(&said.unwrap_or_else(Said::Refused))
        .expect("memory takes whatever it is given")
        .to_vec()
}

async fn admit<H: Host>(
    shard: &Shard<H>,
    router: &Rc<Router<H>>,
    who: Identity,
    peers: Address,
) -> Result<Said> {
    let control = shard.control_or_refuse()?;
    let (view, id) = (control.view(), who.node.unwrap_or_default());
    if !view.is_cluster() || view.node(shard.node()).is_none_or(|own| own.peer_address().is_none()) {
        return Err(Error::new(Code::NotReady, "the node there is still starting"));
    }
    let is_elsewhere = view.node(id).is_some_and(|node| {
        node.directory == who.directory && node.away && node.peer_address() != Some(&peers)
    });
    let member =
        Member { id, directory: who.directory, shards: who.shards, batch_bytes_max: who.batch_bytes_max };
    let join = Reshape::Join(Join { member, peers, takes_share: shard.limits().auto_balance });
    let join = || router.ask_controller(ChangeMetadata(Box::new(join.into())));
    match who.cluster {
        None => join().await?,
        Some(cluster) if Some(cluster) != view.birth().map(|birth| birth.cluster) => {}
        Some(_) if is_out(&view, id) => return Ok(Said::Removed),
        // It cannot announce where it is before the controller reaches it.
        Some(_) if is_elsewhere && view.has_moves() => drop(join().await),
        Some(_) => {}
    }
    Ok(Said::Nodes(Roll::of(&control.view())))
}

async fn ask<H: Host>(host: &H, cluster: &ClusterConfig, roster: &Roster, at: &Address) -> Result<Said> {
    let unknown = || Error::new(Code::NotReady, format!("the name of {} is not known yet", at.host));
    let address = cluster.names.find(&at.host, at.port).ok_or_else(unknown)?;
    let question =
        rkyv::to_bytes::<Failure>(&cluster.own_address()).expect("memory takes whatever it is given");
    rkyv::from_bytes::<Said, Failure>(&inquire(host, roster, address, &question).await?).map_err(unreadable)
}

/// Asks for a number until there is one.
///
/// # Errors
/// The cluster refuses for a reason that no time mends, or `is_over` says that the node ends.
pub(crate) async fn apply<H: Host>(
    host: &H,
    cluster: &ClusterConfig,
    roster: &Roster,
    is_over: impl Fn() -> bool,
) -> Result<(NodeId, Roll)> {
    for (tried, at) in cluster.join.iter().cycle().enumerate().take_while(|_| !is_over()) {
        match ask(host, cluster, roster, at).await {
            Ok(Said::Nodes(roll)) if let Some(node) = roll.number_of(roster.me().directory) => {
                return Ok((node, roll));
            }
            Ok(Said::Refused(error)) | Err(error)
                if error.kind() == Kind::Invalid || error.code == Code::LimitReached =>
            {
                return Err(Error::new(
                    Code::InvalidSetting,
                    format!("cannot join the cluster at {at}: {}", error.message),
                ));
            }
            Ok(Said::Refused(error)) | Err(error) if tried % TELL_EVERY < cluster.join.len() => {
                tracing::warn!(%at, %error, "cannot join yet: --join takes the address that a running node has as its --peer");
            }
            _ => {}
        }
        host.sleep(JOIN_AGAIN).await;
    }
    Err(Error::new(Code::Closed, "the node was told to end"))
}

/// Asks around whenever this node may be out of date, until it ends. Ends it when it belongs to the cluster no more.
pub(crate) async fn stay_in_touch<H: Host>(
    host: H,
    common: Common,
    peers: Rc<PeerSide<H>>,
    shard: Weak<Shard<H>>,
) {
    let Some(cluster) = &common.config.cluster else { return };
    let mut asked = 0;
    for turn in 0.. {
        let Some(shard) = shard.upgrade().filter(|_| !common.handle.is_stopped()) else { return };
        let Some(view) = shard.control().map(|control| control.view()) else { return };
        // One that does not vote never misses its leader.
        let doubts = turn % DOUBT_EVERY == 0 && view.has_moves() && !shard.voters().contains(&shard.node());
        let (me, is_led) = (shard.node(), shard.leader_of(GroupId::METADATA).is_some() && !doubts);
        drop(shard);
        // Those who are away may have given this node up, and gone on.
        let others = view.nodes().iter().filter(|node| node.id != me && (!is_led || node.away));
        let told = cluster
            .join
            .iter()
            .filter(|_| !is_led || (view.nodes().len() == 1 && turn < 2 * cluster.join.len()));
        let known: Vec<&Address> = told.chain(others.filter_map(|node| node.peer_address())).collect();
        let said = match known.get(asked % known.len().max(1)) {
            _ if is_out(&view, me) => Some(Said::Removed),
            Some(at) => ask(&host, cluster, peers.roster(), at).await.ok(),
            None => None,
        };
        asked += usize::from(!known.is_empty());
        let data = common.config.data.display();
        let end = |message: String| common.observer.failed(Error::new(Code::InvalidSetting, message));
        match said {
            Some(Said::Removed) => {
                return end(format!(
                    "node {me} was removed from its cluster: to use this machine again, empty {data} and start it with --join"
                ));
            }
            Some(Said::Nodes(roll)) if Some(roll.cluster) == peers.roster().me().cluster => peers.hear(roll),
            Some(Said::Nodes(Roll { cluster, .. })) if view.nodes().len() == 1 => {
                return end(format!(
                    "{data} is a cluster of its own, and cannot join cluster {cluster}: give this node an empty directory"
                ));
            }
            _ => {}
        }
        host.sleep(LOOK_EVERY).await;
    }
}
