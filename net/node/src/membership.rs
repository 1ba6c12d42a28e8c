//! A node alone, or as one of several, from its start on: the difference is here, so that nobody else has to ask. It takes the
//! directory into the cluster, has the metadata born with it, and says where it listens.

use crate::Listening;
use crate::assembly::Common;
use crate::cluster::{self, ClusterConfig, identity, reached};
use crate::core_message::Channels;
use crate::join::{Inquirer, InquiryHandler};
use crate::peers::{PeerLinks, open_peer_listener, publish_members};
use crate::replace::give_numbers;
use flumen_cores::{ChangeMetadata, Router};
use flumen_engine::Shard;
use flumen_engine::metadata::{
    Addresses, Announcement, Command, FEATURE_CLUSTER, FEATURE_REASSIGNMENTS, Init, Member, MetadataView,
    Outcome,
};
use flumen_io::IoBackend;
use flumen_io::local::LocalQueue;
use flumen_log::superblock::{
    FEATURES_BEFORE_JOURNAL_BYPASS, FEATURES_KNOWN, FEATURES_OF_MEMBERS, Superblock,
};
use flumen_model::node::limits::REPLICAS_MAX;
use flumen_model::{Code, Error, NodeId, Result, UnixMillis};
use flumen_peers::{PeerListener, Roster};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// What is not possible yet is tried again after this long.
const AGAIN: Duration = Duration::from_millis(200);
/// A cluster that cannot take note now keeps a node from its clients no longer than this.
const KNOWN_WITHIN: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// See the head of this file.
pub(crate) struct Membership<B: IoBackend> {
    superblock: Superblock,
    /// Of a node that is alone there is nothing else.
    cluster: Option<Place<B>>,
}

struct Place<B: IoBackend> {
    config: ClusterConfig,
    peers: Rc<PeerLinks<B>>,
    listener: Rc<PeerListener<B>>,
}

impl<B: IoBackend> Membership<B> {
    /// Takes the directory into its cluster, before any of its replicas can vote.
    ///
    /// # Errors
    /// The directory belongs elsewhere, the peers' port cannot be had, or the node ends meanwhile.
    pub(crate) async fn take(
        backend: &B,
        common: &Common,
        superblock: Superblock,
        channels: &Channels<B>,
    ) -> Result<Membership<B>> {
        let Some(cluster) = &common.config.cluster else {
            if let Some(member) = &superblock.member {
                let message = format!(
                    "{} belongs to node {} of a cluster: say where it listens for the others with --peer",
                    common.config.data.display(),
                    member.node
                );
                return Err(Error::new(Code::InvalidSetting, message));
            }
            return Ok(Membership { superblock, cluster: None });
        };
        let peers = Rc::new(PeerLinks::new(cluster, &superblock));
        // Those who know this node from before call at once.
        peers.set_members(&peers.members(cluster, &superblock, &MetadataView::default()), 0);
        let listener = open_peer_listener(backend, common, cluster, peers.roster(), channels).await?;
        common.observer.waiting_for_peers();
        let is_over = || common.handle.is_stopped();
        let superblock = cluster::join(backend, &common.config, cluster, &peers, superblock, is_over).await?;
        // Whoever hears that this node is in a cluster may ask at once whether it knows him.
        peers.set_members(&peers.members(cluster, &superblock, &MetadataView::default()), 0);
        peers.roster().set_me(identity(cluster.node, &superblock));
        Ok(Membership { superblock, cluster: Some(Place { config: cluster.clone(), peers, listener }) })
    }

    /// The directory as it is now.
    pub(crate) fn superblock(&self) -> &Superblock {
        &self.superblock
    }

    /// The first core's links to other nodes.
    pub(crate) fn peers(&self) -> Option<Rc<PeerLinks<B>>> {
        self.cluster.as_ref().map(|place| place.peers.clone())
    }

    /// Waits until there are metadata, here and on the other nodes.
    ///
    /// # Errors
    /// They are damaged, or the node ends meanwhile.
    pub(crate) async fn begin(
        &self,
        backend: &B,
        common: &Common,
        control: &Rc<Shard<B>>,
        router: &Rc<Router<B>>,
        channels: &Channels<B>,
    ) -> Result<()> {
        let Superblock { directory_id, shards, .. } = self.superblock;
        let Some(place) = &self.cluster else {
            return control.start_standalone(directory_id, directory_id, shards).await;
        };
        common.observer.waiting_for_peers();
        let readers = place.peers.roster().clone();
        control.require_controller()?.connect_readers(move |node| readers.features_of(node));
        let (common, superblock) = (common.clone(), self.superblock.clone());
        let keep = publish_members(
            backend.clone(),
            common.clone(),
            (superblock.clone(), place.peers.clone()),
            Rc::downgrade(control),
            channels.clone(),
        );
        drop(backend.spawn(keep));
        let shard = Rc::downgrade(control);
        drop(
            backend.spawn(
                Inquirer::new(backend.clone(), common.clone(), place.peers.clone(), shard.clone()).run(),
            ),
        );
        let handler = Rc::new(InquiryHandler {
            cluster: place.config.clone(),
            peers: Rc::downgrade(&place.peers),
            shard,
            router: Rc::downgrade(router),
        });
        place.listener.set_inquiry_handler(move |who, question| handler.clone().answer(who, question));
        let roster = place.peers.roster().clone();
        drop(backend.spawn(give_numbers(backend.clone(), common.clone(), router.clone(), roster)));
        drop(backend.spawn(bootstrap_metadata(
            backend.clone(),
            common,
            superblock,
            place.peers.clone(),
            Rc::downgrade(control),
        )));
        control.start_in_cluster().await
    }

    /// Tells the cluster where this node listens, and waits a moment until it knows: whoever is told that the node is ready may
    /// look for it at any other one.
    pub(crate) async fn announce(
        &self,
        backend: &B,
        common: &Common,
        control: &Shard<B>,
        listening: &Listening,
    ) {
        let Some(cluster) = &common.config.cluster else { return };
        let kafka = common.config.kafka.iter().flat_map(|kafka| &kafka.listeners);
        let kafka = kafka.zip(&listening.kafka).map(|(told, at)| reached(told.advertised.as_ref(), *at));
        let peers = cluster.own_address();
        let native = reached(cluster.native_advertised.as_ref(), listening.native);
        let said = Announcement {
            node: control.node(),
            directory: self.superblock.directory_id,
            batch_bytes_max: identity(cluster.node, &self.superblock).batch_bytes_max,
            rack: cluster.rack.clone(),
            addresses: Addresses { peers, native, kafka: kafka.collect() },
        };
        let Some(control) = control.controller() else { return };
        let is_known = || {
            let view = control.metadata.with(|metadata| metadata.view());
            view.node(said.node).is_some_and(|node| node.addresses.as_ref() == Some(&said.addresses))
        };
        let _ = control.proposals().try_push(Command::Announce(said.clone()));
        let until = backend.now().plus(KNOWN_WITHIN);
        while !is_known() && backend.now() < until && !common.handle.is_stopped() {
            backend.sleep(LOOK_EVERY).await;
        }
    }

    /// Lets nobody in any more.
    pub(crate) fn close(&self) {
        self.cluster.iter().for_each(|place| place.listener.close());
    }
}

/// Takes what this node wants committed by itself to the controller, wherever that is, each again and again until it is done.
pub(crate) async fn carry_wishes<B: IoBackend>(
    backend: B,
    router: Rc<Router<B>>,
    wishes: LocalQueue<Command>,
) {
    let mut told = String::new();
    while let Some(wish) = wishes.pop().await {
        let Err(error) = router.call_controller(ChangeMetadata(Box::new(wish.clone()))).await else {
            continue;
        };
        if told != error.message {
            tracing::info!(%error, ?wish, "the cluster has not taken note of something yet");
            told = error.message;
        }
        // Behind the others: what is refused for good must not keep them waiting.
        let _ = wishes.try_push(wish);
        backend.sleep(AGAIN).await;
    }
}

/// Has the metadata of a new cluster born, if it falls to this node: all of its nodes have to say who they are once more.
async fn bootstrap_metadata<B: IoBackend>(
    backend: B,
    common: Common,
    superblock: Superblock,
    peers: Rc<PeerLinks<B>>,
    shard: Weak<Shard<B>>,
) {
    let Some(cluster) = &common.config.cluster else { return };
    let mut told = String::new();
    while let Some(shard) = shard.upgrade().filter(|_| !common.handle.is_stopped()) {
        let Some(control) = shard.controller() else { return };
        if control.view().is_cluster() {
            return;
        }
        if control.metadata.is_serving()
            && let Err(error) = propose_bootstrap(&backend, cluster, &superblock, &peers, &shard).await
            && told != error.message
        {
            tracing::info!(%error, "the cluster's metadata are not born yet");
            told = error.message;
        }
        drop(shard);
        backend.sleep(AGAIN).await;
    }
}

async fn propose_bootstrap<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    superblock: &Superblock,
    peers: &PeerLinks<B>,
    shard: &Rc<Shard<B>>,
) -> Result<()> {
    let now = UnixMillis(backend.wall_ms());
    if superblock.member.as_ref().is_some_and(|member| member.known.len() == 1) {
        // By itself; it may have been alone before, with topics.
        let Superblock { directory_id, shards, .. } = *superblock;
        let init = Command::Init(Init::fresh(directory_id, directory_id, shards, 0, now));
        let was_empty = matches!(shard.commit(&init).await?, Outcome::Initialized);
        // Which releases will join is not known yet, so it starts with the features that release 0.1.0 has too.
        let features = if was_empty { FEATURES_BEFORE_JOURNAL_BYPASS } else { FEATURE_REASSIGNMENTS };
        shard.commit(&Command::FinalizeFeatures { features: FEATURE_CLUSTER | features }).await?;
        if was_empty {
            drop(backend.spawn(finalize_when_grown(
                backend.clone(),
                peers.roster().clone(),
                Rc::downgrade(shard),
            )));
        }
        return Ok(());
    }
    let met = cluster::meet_all(backend, cluster, peers.roster()).await?;
    // One that votes already must not be another one under the same number.
    let known = superblock.member.iter().flat_map(|member| &member.known);
    for (node, directory) in known {
        if let Some((_, who)) = met.get(node).filter(|(_, who)| who.directory != *directory) {
            let message = format!(
                "node {node} had directory {directory} when the cluster was formed, and has {} now: nothing is stored yet, so \
                 empty the directories of all nodes and start them again",
                who.directory
            );
            return Err(Error::new(Code::InvalidRequest, message));
        }
    }
    let others = met.into_iter().map(|(node, (_, who))| (node, who));
    let all: BTreeMap<NodeId, _> = others.chain([(shard.node(), peers.roster().me())]).collect();
    let is_one_release = all.values().all(|who| who.features_known == FEATURES_KNOWN);
    let members = all.into_iter().map(|(id, who)| Member {
        id,
        directory: who.directory,
        shards: who.shards,
        batch_bytes_max: who.batch_bytes_max,
    });
    let mut init = Init::cluster(superblock.cluster_id, members.collect(), now);
    if is_one_release {
        // Finalizing a feature later needs every node, and a new cluster has no release to go back to.
        init.features |= FEATURES_KNOWN & !FEATURES_OF_MEMBERS;
    }
    shard.commit(&Command::Init(init)).await.map(|_| ())
}

/// Turns on all features of a cluster that this node started with an empty directory, once it has three nodes. Does nothing if a
/// node of another release joins before that.
async fn finalize_when_grown<B: IoBackend>(backend: B, roster: Rc<Roster>, shard: Weak<Shard<B>>) {
    while let Some(shard) = shard.upgrade() {
        let view = shard.view();
        let mut others = view.nodes().iter().filter(|node| node.id != shard.node());
        let is_mixed =
            others.any(|node| roster.features_of(node.id).is_some_and(|known| known != FEATURES_KNOWN));
        if is_mixed || shard.unfinalized().next().is_none() {
            return;
        }
        let known = view.nodes().iter().filter(|node| roster.features_of(node.id).is_some());
        if known.filter(|node| node.id != shard.node()).count() + 1 >= REPLICAS_MAX {
            let features = FEATURES_KNOWN & !FEATURES_OF_MEMBERS;
            // The controller may be another node by now.
            if let Some(control) = shard.controller() {
                let _ = control.proposals().try_push(Command::FinalizeFeatures { features });
            }
            return;
        }
        drop(shard);
        backend.sleep(AGAIN).await;
    }
}
