//! A member's side of membership inquiries: when it sends them, and when their responses stop it.

use super::moves::MoveWatch;
use super::{Answer, InquiryResponse, ListedNode, MemberList, inquiry_of, is_removed_or_lost, send_inquiry};
use crate::addresses::try_each;
use crate::assembly::NodeContext;
use crate::cluster::ClusterConfig;
use crate::old_copies::{Evidence, OldCopyCheck, StopReason};
use crate::peers::PeerLinks;
use flumen_engine::Shard;
use flumen_engine::metadata::{Address, Metadata, MetadataView};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_model::{Code, Error, NodeId, RaftGroupId};
use flumen_peers::{Identity, inquire};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// How often a member checks whether it needs to send an inquiry.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(1);
/// A non-voter sends an inquiry once in this many checks, even if it knows a controller.
const NON_VOTER_CHECK_EVERY: usize = 5;
/// While its start waits for a confirmation, a node asks the others this often, so many times.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const PROBES: usize = 15;
/// A copy that stops waits this long to tell another node why.
const NOTICE_TIMEOUT: Duration = Duration::from_millis(300);
/// A node waits this long for a possible copy of itself to respond.
const COPY_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends inquiries whenever this node's member list may be stale. Stops the node if it is no longer a member.
pub(crate) struct Inquirer<B: IoBackend> {
    backend: B,
    context: NodeContext,
    peers: Rc<PeerLinks<B>>,
    shard: Weak<Shard<B>>,
    /// Addresses from the latest response that are not in the local metadata. They count only once a node
    /// responds there.
    hints: RefCell<Vec<Address>>,
    /// The unknown callers that have got an inquiry since the last check. Two nodes that do not know each other
    /// would otherwise ask in a loop.
    asked_callers: RefCell<BTreeSet<NodeId>>,
    old_copies: Rc<OldCopyCheck<B>>,
}

impl<B: IoBackend> Inquirer<B> {
    pub(crate) fn new(
        backend: &B,
        context: &NodeContext,
        peers: &Rc<PeerLinks<B>>,
        shard: &Rc<Shard<B>>,
        old_copies: &Rc<OldCopyCheck<B>>,
    ) -> Rc<Self> {
        Rc::new(Inquirer {
            backend: backend.clone(),
            context: context.clone(),
            peers: peers.clone(),
            shard: Rc::downgrade(shard),
            hints: RefCell::default(),
            asked_callers: RefCell::default(),
            old_copies: old_copies.clone(),
        })
    }

    /// Sends at most one periodic inquiry per second, to each candidate in turn, until the node stops.
    pub(crate) async fn run(self: Rc<Self>) {
        let Some(cluster) = &self.context.config.cluster else { return };
        drop(self.backend.spawn(self.clone().probe()));
        let mut sent = 0;
        let mut moves = MoveWatch::default();
        for turn in 0.. {
            let Some(shard) = self.shard.upgrade().filter(|_| !self.context.handle.is_stopped()) else {
                return;
            };
            let Some(view) = shard.controller().map(|controller| controller.view()) else { return };
            if is_removed_or_lost(&view, shard.node()) {
                return self.stop(self.removed());
            }
            self.asked_callers.take();
            let targets = self.targets(cluster, &shard, &view, turn);
            let is_outvoted = shard.controller().is_some_and(|controller| controller.metadata.is_outvoted());
            drop(shard);
            if is_outvoted {
                // Its topics may have the Raft group ids of other topics, whose records its clients would get.
                return self.stop_as_copy(&self.peer_addresses(), StopReason::Diverged).await;
            }
            if moves.has_recent_move(&view) {
                // The old machine may boot together with the others, as after a power failure.
                self.old_copies.save_now();
            }
            if !targets.is_empty() {
                // In the background: an old address may drop packets, and must not delay the other
                // candidates.
                drop(self.backend.spawn(self.clone().inquire(targets[sent % targets.len()], view)));
                sent += 1;
            }
            let began = self.backend.now();
            self.backend.sleep(INQUIRY_INTERVAL).await;
            if self.backend.now().since(began) > 2 * INQUIRY_INTERVAL {
                // The process was frozen, and a copy may have taken over.
                self.inquire_all();
            }
        }
    }

    /// Sends an inquiry to a caller from this cluster that the metadata does not know. This node may lag, or be
    /// an old copy that knows none of the current members. The caller may also just have joined, so only its
    /// response counts.
    pub(crate) fn ask_if_unknown(self: &Rc<Self>, caller: &Identity, at: &Address) {
        let (Some(cluster), Some(view), Some(id)) = (&self.context.config.cluster, self.view(), caller.node)
        else {
            return;
        };
        let is_unknown = match view.node(id) {
            // To a node that a member has confirmed, such a caller is a replaced or an empty directory.
            Some(known) => known.directory != caller.directory && !self.old_copies.is_confirmed(),
            None => !view.is_removed(id),
        };
        if is_unknown
            && caller.cluster == self.peers.roster().me().cluster
            && self.asked_callers.borrow_mut().insert(id)
        {
            for address in cluster.resolver.resolve_all(&at.host, at.port) {
                drop(self.backend.spawn(self.clone().inquire(address, view.clone())));
            }
        }
    }

    /// Asks all other nodes, until heartbeats confirm this process. Only one of two copies gets those.
    async fn probe(self: Rc<Self>) {
        for _ in 0..PROBES {
            if self.old_copies.is_confirmed() || self.context.handle.is_stopped() {
                return;
            }
            self.inquire_all();
            self.backend.sleep(PROBE_INTERVAL).await;
        }
    }

    fn inquire_all(self: &Rc<Self>) {
        let Some(view) = self.view() else { return };
        for address in BTreeSet::from_iter(self.peer_addresses().into_iter().chain(self.join_addresses())) {
            drop(self.backend.spawn(self.clone().inquire(address, view.clone())));
        }
    }

    fn view(&self) -> Option<MetadataView> {
        Some(self.shard.upgrade()?.controller()?.view())
    }

    fn peer_addresses(&self) -> Vec<SocketAddr> {
        let roster = self.peers.roster();
        let members = roster.peers().into_iter().filter_map(|node| roster.member(node));
        members.flat_map(|member| member.addresses).collect()
    }

    fn join_addresses(&self) -> Vec<SocketAddr> {
        let Some(cluster) = &self.context.config.cluster else { return Vec::new() };
        cluster.join.iter().flat_map(|at| cluster.resolver.resolve_all(&at.host, at.port)).collect()
    }

    /// The addresses to which an inquiry should be sent now.
    fn targets(
        &self,
        cluster: &ClusterConfig,
        shard: &Shard<B>,
        view: &MetadataView,
        turn: usize,
    ) -> Vec<SocketAddr> {
        let me = shard.node();
        // A non-voter has no election timeout, so it never notices a missing leader.
        let must_verify = turn.is_multiple_of(NON_VOTER_CHECK_EVERY)
            && view.has_reassignments()
            && !shard.voters().contains(&me);
        // Until its new address is committed, it may know a controller that it cannot reach.
        let recorded = view.node(me).and_then(|own| own.peer_address());
        let has_moved = recorded.is_some_and(|recorded| *recorded != cluster.own_address());
        let has_controller = shard.leader_of(RaftGroupId::METADATA).is_some() && !must_verify && !has_moved;
        // The offline nodes may have declared this node lost and continued without it.
        let others = view.nodes().iter().filter(|node| node.id != me && (!has_controller || node.offline));
        let is_new = view.nodes().len() == 1 && turn < 2 * cluster.join.len();
        let hints = self.hints.borrow();
        // A new directory of an initial member knows only those, and some may have been removed.
        let initial = cluster.members.iter().filter(|(node, _)| **node != me && view.nodes().is_empty());
        let seeds =
            cluster.join.iter().chain(initial.map(|(_, at)| at)).filter(|_| !has_controller || is_new);
        let all = seeds
            .chain(hints.iter().filter(|_| !has_controller))
            .chain(others.filter_map(|node| node.peer_address()));
        all.flat_map(|at| cluster.resolver.resolve_all(&at.host, at.port)).collect()
    }

    async fn inquire(self: Rc<Self>, address: SocketAddr, view: MetadataView) {
        let Some(cluster) = &self.context.config.cluster else { return };
        let sent_at = self.backend.now();
        let Ok(answer) = send_inquiry(&self.backend, cluster, self.peers.roster(), address).await else {
            return;
        };
        // `join` may name this node too, whose own response proves nothing.
        if answer.identity.directory == self.peers.roster().me().directory {
            return;
        }
        if let Some(reason) = self.judge(cluster, &answer, sent_at).await {
            return self.stop_as_copy(&[address], reason).await;
        }
        let Answer { identity, response, .. } = answer;
        let reached = Address { host: address.ip().to_string(), port: address.port() };
        self.peers.discover(cluster, &view, &identity, reached);
        match response {
            InquiryResponse::Removed => self.stop(self.removed()),
            InquiryResponse::Nodes(member_list)
                if Some(member_list.cluster) == self.peers.roster().me().cluster =>
            {
                let others = member_list
                    .nodes
                    .iter()
                    .filter(|listed| Some(listed.node) != self.peers.roster().me().node);
                let moved = others.filter_map(|ListedNode { node, address, .. }| {
                    address.clone().filter(|address| {
                        view.node(*node).and_then(|node| node.peer_address()) != Some(address)
                    })
                });
                self.hints.replace(moved.collect());
                // An old copy that runs alone can reach a higher version than the cluster.
                if member_list.number_of(self.peers.roster().me().directory).is_some() {
                    self.peers.update_member_list(member_list);
                }
            }
            InquiryResponse::Nodes(MemberList { cluster, .. })
                if view.nodes().len() == 1 && self.join_addresses().contains(&address) =>
            {
                let data = self.context.config.data.display();
                self.stop(format!(
                    "{data} belongs to a cluster of its own and cannot join cluster {cluster}; give \
                     this node an empty directory"
                ));
            }
            _ => {}
        }
    }

    /// Whether a response proves that the cluster knows another copy of this node.
    async fn judge(&self, cluster: &ClusterConfig, answer: &Answer, sent_at: Mono) -> Option<StopReason> {
        let me = self.peers.roster().me();
        if answer.identity.cluster != me.cluster {
            return None;
        }
        // Metadata from before this directory joined would list its predecessor.
        let view = self.view()?;
        let own = view.node(me.node?).filter(|own| own.directory == me.directory)?;
        let listed = match &answer.response {
            InquiryResponse::Nodes(list) if list.version >= view.version() => {
                list.nodes.iter().find(|listed| listed.node == own.id)
            }
            _ => None,
        };
        if listed.is_some_and(|listed| listed.directory != me.directory) {
            return Some(StopReason::Replaced);
        }
        if let Some(reason) = self.old_copies.judge(answer.evidence.as_ref()?, sent_at) {
            return Some(reason);
        }
        // The positions come first, because their verdict outlasts this process.
        if self.old_copies.is_accepted() && self.has_forgotten(answer) {
            return Some(StopReason::Diverged);
        }
        // Two copies that start together can each be confirmed by another node. The one that is not listed yields.
        let elsewhere = listed?.address.as_ref().filter(|address| **address != cluster.own_address())?;
        let must_yield = self.old_copies.is_confirmed()
            && self.old_copies.must_yield_to(self.inquire_copy(cluster, elsewhere)).await;
        must_yield.then_some(StopReason::Duplicate)
    }

    /// Whether a member responds that this node has never admitted, although it is the only voter of its
    /// metadata. Such a node cannot lag, so it has lost that part of its history.
    fn has_forgotten(&self, answer: &Answer) -> bool {
        let (Some(shard), InquiryResponse::Nodes(list)) = (self.shard.upgrade(), &answer.response) else {
            return false;
        };
        let latest = shard.controller().and_then(|controller| controller.metadata.read(Metadata::view).ok());
        let Some((view, responder)) = latest.zip(list.number_of(answer.identity.directory)) else {
            return false;
        };
        let is_only_voter = view.nodes().iter().all(|node| node.votes == (node.id == shard.node()));
        is_only_voter && view.node(responder).is_none() && !view.is_removed(responder)
    }

    /// The response of a process at an address, if it has this node's identity.
    async fn inquire_copy(&self, cluster: &ClusterConfig, at: &Address) -> Option<Evidence> {
        let roster = self.peers.roster();
        let inquiry = try_each(&*cluster.resolver, at, async |address| {
            send_inquiry(&self.backend, cluster, roster, address).await
        });
        let answer = timeout(&self.backend, COPY_TIMEOUT, inquiry).await.ok()?.ok()?;
        answer.evidence.filter(|_| answer.identity.directory == roster.me().directory)
    }

    /// Tells other nodes why this process stops, and stops it. Nothing is deleted.
    async fn stop_as_copy(&self, addresses: &[SocketAddr], reason: StopReason) {
        if !self.old_copies.reject() {
            return;
        }
        for address in addresses {
            self.send_notice(*address, reason).await;
        }
        let me = self.peers.roster().me().node.unwrap_or_default();
        let data = self.context.config.data.display();
        match reason {
            StopReason::Outdated => self.old_copies.stop_outdated(),
            StopReason::Duplicate => self.stop(format!(
                "node {me} already runs on another copy of {data}; keep this directory, and leave it stopped. To add \
                 a node, give it an empty directory and --join"
            )),
            StopReason::Replaced => self.stop(format!(
                "the cluster has replaced {data} with another directory for node {me}; start the node on that one. \
                 This one may have the only copy of records: see \"Get records from a replaced disk\" in \
                 docs/recovery.md"
            )),
            StopReason::Superseded => self.stop(format!(
                "a copy of {data} has taken over node {me} while this process was frozen or cut off; keep this \
                 directory, whose sole replicas may have records that the cluster lacks, and see \"An old copy of \
                 a node\" in docs/recovery.md"
            )),
            StopReason::Diverged => self.stop(format!(
                "{data} has another history than the majority of the cluster, and may have the only copy of \
                 acknowledged records; keep it, and see \"An old copy of a node\" in docs/recovery.md"
            )),
        }
    }

    async fn send_notice(&self, address: SocketAddr, reason: StopReason) {
        let Some(cluster) = &self.context.config.cluster else { return };
        let request = reason.prepend_to(&inquiry_of(cluster));
        let sent = inquire(&self.backend, self.peers.roster(), address, &request);
        let _ = timeout(&self.backend, NOTICE_TIMEOUT, sent).await;
    }

    fn stop(&self, message: String) {
        self.old_copies.reject();
        self.context.observer.failed(Error::new(Code::InvalidSetting, message));
    }

    fn removed(&self) -> String {
        let me = self.peers.roster().me().node.unwrap_or_default();
        let data = self.context.config.data.display();
        format!(
            "node {me} was removed from its cluster; to reuse this machine, empty {data} and any further \
             data directory, and start it with --join. After `flumen cluster recover`, they may have the \
             only copy of lost records"
        )
    }
}
