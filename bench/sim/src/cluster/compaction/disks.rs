//! The checks of the compacted topic on copies of the disks. A copy shows what a node would find if it
//! crashed now, and the original is not disturbed.

use super::{CompactedTopic, TOPIC};
use crate::cluster::checks::newest_checkpoint;
use crate::cluster::sim_node;
use crate::oracle::Invariant;
use crate::oracle::compaction::check_replica;
use crate::rng;
use flumen_io::IoBackend;
use flumen_io::mem::{MemMachine, MemWorld};
use flumen_log::SegmentInfo;
use flumen_simulated_node::{StoredReplica, stored_replicas};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// The `.log` file of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SegmentFile {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    pub(super) base_offset: u64,
    pub(super) generation: u64,
}

impl SegmentFile {
    fn parse((path, bytes): (PathBuf, u64)) -> Option<SegmentFile> {
        let name = path.file_name()?.to_str()?.strip_suffix(".log")?;
        let (base_offset, generation) = name.split_once('.').unwrap_or((name, "0"));
        let base_offset = base_offset.parse().ok()?;
        let generation = generation.parse().ok()?;
        Some(SegmentFile { path, bytes, base_offset, generation })
    }

    fn belongs_to(&self, segment: &SegmentInfo) -> bool {
        (self.base_offset, self.generation) == (segment.base_offset.0, segment.generation)
    }

    /// Whether the replica's state names this file.
    pub(super) fn is_listed_by(&self, replica: &StoredReplica) -> bool {
        replica.segments.iter().any(|segment| self.belongs_to(segment))
            || replica.unsealed_from.is_some_and(|from| self.generation == 0 && self.base_offset >= from.0)
    }
}

impl CompactedTopic {
    /// The topic's segment files on a disk.
    pub(super) fn segment_files(&self, disk: &MemWorld) -> Vec<SegmentFile> {
        let folder = format!("/t/{}/", self.id);
        let files = disk.files().into_iter().filter(|(path, _)| path.to_string_lossy().contains(&folder));
        files.filter_map(SegmentFile::parse).collect()
    }

    /// The topic's replicas on a disk. During a reassignment between shards, it has two.
    pub(super) fn replicas(&self, disk: &MemWorld) -> Vec<StoredReplica> {
        let machine = MemMachine::new(disk.copy(), self.context.plan.seed);
        stored_replicas(machine, sim_node::data(self.context.plan.drives), sim_node::limits(), self.id)
            .unwrap_or_else(|error| {
                // A drive may be missing while an operator replaces it.
                if !self.context.sim_nodes.iter().any(|sim_node| sim_node.is_held()) {
                    self.report(Invariant::NodeServes, &format!("failed to read a disk: {error}"));
                }
                Vec::new()
            })
    }

    /// Checks the replicas on a disk, and returns them.
    pub(super) fn check_disk(
        &self,
        object: &str,
        disk: &MemWorld,
        may_be_corrupt: bool,
    ) -> Vec<StoredReplica> {
        let replicas = self.replicas(disk);
        for replica in &replicas {
            self.context.log_verbose(|| format!("{TOPIC}: {object}: {}", describe(replica)));
            if replica.batches.is_err() && may_be_corrupt {
                self.count("corrupt replicas seen", 1);
                continue;
            }
            if replica.batches.is_err() && self.is_being_trimmed(replica, disk) {
                continue;
            }
            self.count("replicas checked", 1);
            self.count("replicas checked during a backfill", u64::from(!replica.holes.is_empty()));
            let verdict = check_replica(&self.history.borrow(), replica, self.now());
            if verdict.is_err() {
                self.context.log(|| format!("{TOPIC}: {object}: {}", describe(replica)));
            }
            self.check(object, verdict);
        }
        replicas
    }

    /// A follower deletes segments once a trim is committed. After a crash it lists them again, until it
    /// learns the commit index.
    fn is_being_trimmed(&self, replica: &StoredReplica, disk: &MemWorld) -> bool {
        let trimmed = replica.log_start.0 + 1..=self.history.borrow().trim_requested;
        let files = self.segment_files(disk);
        let mut trimmed = replica.segments.iter().filter(|segment| trimmed.contains(&segment.end_offset.0));
        trimmed.any(|segment| !files.iter().any(|file| file.belongs_to(segment)))
    }

    /// Checks a node's disk as a kill would leave it, or as a power loss with this seed would.
    pub(super) fn check_node(&self, node: usize, power_loss: Option<u64>) -> Vec<StoredReplica> {
        let disk = self.context.sim_nodes[node].machine.world().copy();
        power_loss.into_iter().for_each(|seed| disk.crash(seed));
        let object = format!("node {}{}", node + 1, power_loss.map_or("", |_| " after a power loss"));
        let may_be_corrupt =
            self.corrupted.borrow().contains(&node) || self.context.sim_nodes[node].has_bit_rot();
        self.check_disk(&object, &disk, may_be_corrupt)
    }

    pub(super) async fn check_disks_at_random(self: Rc<Self>) {
        let mut rng = rng::stream(self.context.plan.seed, 0x9003);
        while !self.context.is_over() {
            self.context.backend.sleep(Duration::from_millis(rng.between(50, 700))).await;
            self.check_node(rng.index(self.context.plan.nodes), rng.coin().then(|| rng.next_u64()));
        }
    }

    /// Checks a node's disk whenever its process ends, and counts where in a pass that happened.
    pub(super) async fn check_disk_after_exits(self: Rc<Self>, node: usize) {
        let sim_node = &self.context.sim_nodes[node];
        loop {
            sim_node.process().ended().await;
            let files = self.segment_files(sim_node.machine.world());
            if let [replica] = &self.check_node(node, None)[..] {
                let newest = replica.segments.iter().map(|segment| segment.generation).max().unwrap_or(0);
                let unlisted = || files.iter().filter(|file| !file.is_listed_by(replica));
                let is_new = |file: &SegmentFile| file.generation > newest;
                let is_old = |file: &SegmentFile| !is_new(file) && file.base_offset < replica.ordered_up_to.0;
                self.count("crashes before a swap was durable", u64::from(unlisted().any(is_new)));
                self.count("crashes before replaced files were deleted", u64::from(unlisted().any(is_old)));
                if self.context.plan.nodes == 1 {
                    self.check_previous_checkpoint(sim_node.machine.world(), replica);
                }
            }
            while sim_node.process().exit().is_some() {
                self.context.backend.sleep(Duration::from_millis(10)).await;
            }
        }
    }

    /// Corrupts the newest checkpoint in a copy of the disk. The checkpoint before it must name only files
    /// that exist.
    fn check_previous_checkpoint(&self, original: &MemWorld, replica: &StoredReplica) {
        let Some((path, position)) = newest_checkpoint(original, replica.raft_group) else { return };
        let disk = original.copy();
        disk.corrupt(path, position, 0x10).expect("the checkpoint was just read from this file");
        let object = "with its newest checkpoint corrupt, the node";
        let files = self.segment_files(&disk);
        for replica in self.check_disk(object, &disk, true) {
            self.count("recoveries from the previous checkpoint", 1);
            for segment in replica.segments.iter().filter(|segment| segment.end_offset > replica.log_start) {
                if !files.iter().any(|file| file.belongs_to(segment)) {
                    self.report(
                        Invariant::LatestValuePresent,
                        &format!("{object} has no file for {segment:?}"),
                    );
                }
            }
        }
    }
}

/// A replica's numbers, for the event log.
pub(super) fn describe(replica: &StoredReplica) -> String {
    let StoredReplica { log_start, end, holes, ordered_up_to, ordered_horizon, horizon, .. } = replica;
    let segments = replica.segments.iter().map(|segment| {
        let base = segment.base_offset;
        let end = segment.end_offset;
        format!("{base}..{end} generation {} cleaned {}", segment.generation, segment.cleaned)
    });
    format!(
        "offsets {log_start}..{end}, holes {holes:?}, order up to {ordered_up_to} with horizon \
         {ordered_horizon}, own horizon {horizon}, segments [{}]",
        segments.collect::<Vec<_>>().join(", ")
    )
}
