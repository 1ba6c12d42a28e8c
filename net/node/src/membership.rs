//! The membership of a node, standalone or clustered; the rest of the startup code need not know which. It
//! joins the directory to its cluster, bootstraps the metadata, and announces the node's addresses.

use crate::assembly::NodeContext;
use crate::cluster::{self, ClusterConfig, advertised_address, identity};
use crate::core_message::Channels;
use crate::core_shards::CoreShards;
use crate::join::{Inquirer, InquiryHandler};
use crate::lost_replicas;
use crate::old_copies::OldCopyCheck;
use crate::peers::{PeerLinks, open_peer_listener, publish_members};
use crate::replace::DiskReplacement;
use crate::{Handle, Listening};
use flumen_engine::Shard;
use flumen_engine::metadata::{Addresses, Announcement, Command, Init, Member, MetadataView};
use flumen_io::IoBackend;
use flumen_io::local::LocalQueue;
use flumen_log::superblock::{Feature, Level, Superblock};
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result, UnixMillis};
use flumen_peers::PeerListener;
use flumen_rpc::{ChangeMetadata, Router};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// The delay before a failed step is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The longest that startup waits for the cluster to commit the node's announcement.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);
const ANNOUNCE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A node's superblock and, in a cluster, its peer links and peer listener.
pub(crate) struct Membership<B: IoBackend> {
    superblock: Superblock,
    /// `None` on a standalone node.
    cluster: Option<ClusterMember<B>>,
}

struct ClusterMember<B: IoBackend> {
    config: ClusterConfig,
    peers: Rc<PeerLinks<B>>,
    listener: Rc<PeerListener<B>>,
    /// The directory has become a member in this start.
    has_just_joined: bool,
}

impl<B: IoBackend> Membership<B> {
    /// Joins the directory to its cluster, before any of its replicas can vote.
    ///
    /// # Errors
    /// The directory belongs to another cluster or node, the peer port cannot be bound, or the node is
    /// stopped meanwhile.
    pub(crate) async fn establish(
        backend: &B,
        context: &NodeContext,
        superblock: Superblock,
        channels: &Channels<B>,
    ) -> Result<Membership<B>> {
        let Some(cluster) = &context.config.cluster else {
            if let Some(member) = &superblock.member {
                let message = format!(
                    "{} belongs to node {} of a cluster; pass its peer address with --peer",
                    context.config.data.display(),
                    member.node
                );
                return Err(Error::new(Code::InvalidSetting, message));
            }
            return Ok(Membership { superblock, cluster: None });
        };
        let peers = Rc::new(PeerLinks::new(context, cluster, &superblock));
        // Peers that already know this node connect immediately.
        peers.set_members(&peers.members(cluster, &superblock, &MetadataView::default()), 0);
        let listener = open_peer_listener(backend, context, cluster, peers.roster(), channels).await?;
        context.observer.waiting_for_peers();
        let has_just_joined = superblock.member.is_none();
        if cluster.accepts_loss && !has_just_joined {
            tracing::warn!(
                "--accept-loss has no effect on a member's directory; remove it, or a start on an unmounted disk \
                 discards this node's sole replicas"
            );
        }
        let is_stopping = || context.handle.is_stopped();
        let superblock =
            cluster::join(backend, &context.config, cluster, &peers, superblock, is_stopping).await?;
        // A peer that sees this node's cluster id may verify its own membership immediately, so the members
        // are set first.
        peers.set_members(&peers.members(cluster, &superblock, &MetadataView::default()), 0);
        peers.roster().set_me(identity(cluster, &superblock));
        Ok(Membership {
            superblock,
            cluster: Some(ClusterMember { config: cluster.clone(), peers, listener, has_just_joined }),
        })
    }

    /// The current superblock.
    pub(crate) fn superblock(&self) -> &Superblock {
        &self.superblock
    }

    /// The first core's links to other nodes.
    pub(crate) fn peers(&self) -> Option<Rc<PeerLinks<B>>> {
        self.cluster.as_ref().map(|member| member.peers.clone())
    }

    /// Waits until the metadata is bootstrapped, on this node and on the others.
    ///
    /// # Errors
    /// The metadata is corrupt, or the node is stopped meanwhile.
    pub(crate) async fn start(
        &self,
        backend: &B,
        context: &NodeContext,
        core_shards: &CoreShards<B>,
        router: &Rc<Router<B>>,
        channels: &Channels<B>,
    ) -> Result<()> {
        let Superblock { directory_id, shards, .. } = self.superblock;
        let first_shard = core_shards.first_shard();
        let Some((member, old_copies)) = self.cluster.as_ref().zip(core_shards.old_copies()) else {
            let level = Level::of(self.superblock.features);
            return first_shard.start_standalone(directory_id, directory_id, shards, level).await;
        };
        context.observer.waiting_for_peers();
        let readers = member.peers.roster().clone();
        first_shard.require_controller()?.connect_peer_features(move |node| readers.features_of(node));
        let context = context.clone();
        let superblock = self.superblock.clone();
        let keep = publish_members(
            backend.clone(),
            context.clone(),
            (superblock.clone(), member.peers.clone()),
            Rc::downgrade(first_shard),
            channels.clone(),
        );
        drop(backend.spawn(keep));
        let shard = Rc::downgrade(first_shard);
        let inquirer = Inquirer::new(backend, &context, &member.peers, first_shard, old_copies);
        drop(backend.spawn(inquirer.clone().run()));
        let replacement = DiskReplacement::new(&context, router, member.peers.roster());
        let handler = Rc::new(InquiryHandler {
            cluster: member.config.clone(),
            peers: Rc::downgrade(&member.peers),
            shard,
            router: Rc::downgrade(router),
            old_copies: old_copies.clone(),
            inquirer: Rc::downgrade(&inquirer),
            replacement: replacement.clone(),
        });
        member
            .listener
            .set_inquiry_handler(move |identity, request| handler.clone().handle(identity, request));
        drop(backend.spawn(replacement.run()));
        drop(backend.spawn(bootstrap_metadata(
            backend.clone(),
            context.clone(),
            superblock,
            member.peers.clone(),
            Rc::downgrade(first_shard),
        )));
        first_shard.start_in_cluster().await?;
        drop(backend.spawn(lost_replicas::report(context, first_shard.clone(), member.has_just_joined)));
        Ok(())
    }

    /// Announces this node's addresses and waits briefly for the commit: once the node reports that it is
    /// ready, clients may look it up on any other node.
    pub(crate) async fn announce(
        &self,
        backend: &B,
        context: &NodeContext,
        core_shards: &CoreShards<B>,
        listening: &Listening,
    ) {
        let Some((cluster, old_copies)) = context.config.cluster.as_ref().zip(core_shards.old_copies())
        else {
            return;
        };
        let first_shard = core_shards.first_shard();
        let kafka = context.config.kafka.iter().flat_map(|kafka| &kafka.listeners);
        let kafka = kafka
            .zip(&listening.kafka)
            .map(|(last_logged, at)| advertised_address(last_logged.advertised.as_ref(), *at));
        let peers = cluster.own_address();
        let native = advertised_address(cluster.native_advertised.as_ref(), listening.native);
        let announcement = Announcement {
            node: first_shard.node(),
            directory: self.superblock.directory_id,
            batch_bytes_max: identity(cluster, &self.superblock).batch_bytes_max,
            rack: cluster.rack.clone(),
            addresses: Addresses { peers, native, kafka: kafka.collect() },
        };
        let Some(controller) = first_shard.controller() else { return };
        let is_known = || {
            let view = controller.metadata.with(|metadata| metadata.view());
            view.node(announcement.node)
                .is_some_and(|node| node.addresses.as_ref() == Some(&announcement.addresses))
        };
        let propose = propose_when_accepted(
            first_shard.clone(),
            old_copies.clone(),
            context.handle.clone(),
            announcement.clone(),
        );
        drop(backend.spawn(propose));
        let until = backend.now().plus(ANNOUNCE_TIMEOUT);
        while !is_known() && backend.now() < until && !context.handle.is_stopped() {
            backend.sleep(ANNOUNCE_POLL_INTERVAL).await;
        }
    }

    /// Closes the peer listener.
    pub(crate) fn close(&self) {
        self.cluster.iter().for_each(|member| member.listener.close());
    }
}

/// Proposes an announcement once another node has accepted this process. That of an old copy would take the
/// node's clients and peers away from the current one.
async fn propose_when_accepted<B: IoBackend>(
    shard: Rc<Shard<B>>,
    old_copies: Rc<OldCopyCheck<B>>,
    handle: Arc<Handle>,
    announcement: Announcement,
) {
    // A controller that reaches this process has accepted it too, whatever its release.
    while !old_copies.is_accepted() && shard.leader_of(RaftGroupId::METADATA).is_none() {
        if handle.is_stopped() {
            return;
        }
        shard.backend().sleep(RETRY_INTERVAL / 10).await;
    }
    if let Some(controller) = shard.controller().filter(|_| !old_copies.must_stop()) {
        let _ = controller.proposals().try_push(Command::Announce(announcement));
    }
}

/// Forwards this node's own metadata commands to the controller, and retries each until it succeeds.
pub(crate) async fn forward_proposals<B: IoBackend>(
    backend: B,
    router: Rc<Router<B>>,
    proposals: LocalQueue<Command>,
) {
    let mut last_logged = String::new();
    while let Some(proposal) = proposals.pop().await {
        let Err(error) = router.call_controller(ChangeMetadata(Box::new(proposal.clone()))).await else {
            continue;
        };
        if last_logged != error.message {
            tracing::info!(%error, ?proposal, "failed to commit a metadata change; retrying");
            last_logged = error.message;
        }
        // Requeued last, so that a permanently rejected command does not block the others.
        let _ = proposals.try_push(proposal);
        backend.sleep(RETRY_INTERVAL).await;
    }
}

/// Bootstraps the metadata of a new cluster if this node becomes its leader. All initial members must
/// identify themselves once more.
async fn bootstrap_metadata<B: IoBackend>(
    backend: B,
    context: NodeContext,
    superblock: Superblock,
    peers: Rc<PeerLinks<B>>,
    shard: Weak<Shard<B>>,
) {
    let Some(cluster) = &context.config.cluster else { return };
    let mut last_logged = String::new();
    while let Some(shard) = shard.upgrade().filter(|_| !context.handle.is_stopped()) {
        let Some(controller) = shard.controller() else { return };
        if controller.view().is_cluster() {
            return;
        }
        if controller.metadata.is_serving()
            && let Err(error) = propose_bootstrap(&backend, cluster, &superblock, &peers, &shard).await
            && last_logged != error.message
        {
            tracing::info!(%error, "failed to bootstrap the cluster metadata; retrying");
            last_logged = error.message;
        }
        drop(shard);
        backend.sleep(RETRY_INTERVAL).await;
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
        // The node starts a cluster alone. If it has run standalone, it keeps its topics and its level.
        let Superblock { directory_id, shards, .. } = *superblock;
        let init = Init::fresh(directory_id, directory_id, shards, Level::NEWEST.features(), now);
        let controller = shard.require_controller()?;
        controller.commit(&Command::Init(init)).await?;
        let features = Feature::Cluster.bit() | Level::of(superblock.features).features();
        return controller.commit(&Command::FinalizeFeatures { features }).await.map(drop);
    }
    let identified = cluster::identify_members(backend, cluster, peers.roster()).await?;
    // A node that already votes must not have been replaced by another directory with the same id.
    let known = superblock.member.iter().flat_map(|member| &member.known);
    for (node, directory) in known {
        if let Some((_, identity)) =
            identified.get(node).filter(|(_, identity)| identity.directory != *directory)
        {
            let message = format!(
                "node {node} had directory {directory} when the cluster was formed and now has {}; no \
                 data is stored yet, so empty the data directories of all nodes and restart them",
                identity.directory
            );
            return Err(Error::new(Code::InvalidRequest, message));
        }
    }
    let others = identified.into_iter().map(|(node, (_, identity))| (node, identity));
    let all: BTreeMap<NodeId, _> = others.chain([(shard.node(), peers.roster().me())]).collect();
    let level =
        all.values().map(|identity| Level::of(identity.features_known)).fold(Level::NEWEST, Level::min);
    let members = all.into_iter().map(|(id, identity)| Member {
        id,
        directory: identity.directory,
        shards: identity.shards,
        batch_bytes_max: identity.batch_bytes_max,
    });
    let mut init = Init::cluster(superblock.cluster_id, members.collect(), now);
    init.features |= level.features();
    shard.require_controller()?.commit(&Command::Init(init)).await.map(|_| ())
}
