//! The faults that aim at compaction: crashes inside a pass, and corruption of the compacted topic's
//! segments.

use super::disks::SegmentFile;
use super::writer::Writer;
use super::{CompactedTopic, TOPIC};
use crate::cluster::RECOVERY_TIMEOUT;
use crate::cluster::fault::{ClusterFault, FaultKind};
use crate::oracle::Invariant;
use crate::rng;
use flumen_io::mem::DiskTrigger;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// A segment replacement ends within about this many disk changes.
const REPLACEMENT_CHANGES: u64 = 16;
/// The batches that are written before each pass of [`CompactedTopic::crash_at_each_step`].
const BATCHES_PER_PASS: usize = 4;
/// An idle node has finished all passes after this time.
const PASSES_END_WITHIN: Duration = Duration::from_millis(1_500);
/// Idle passes never make this many disk changes.
const STEPS_MAX: u64 = 2_000;

impl CompactedTopic {
    /// Crashes a node a few disk changes after it has started its next segment replacement.
    pub(in crate::cluster) fn crash_in_pass(self: Rc<Self>, node: usize, fault: ClusterFault) {
        let known = self.segment_files(self.context.sim_nodes[node].machine.world());
        self.await_replacement(node, fault, known);
    }

    fn await_replacement(self: Rc<Self>, node: usize, fault: ClusterFault, known: Vec<SegmentFile>) {
        let sim_node = self.context.sim_nodes[node].clone();
        let next_change = DiskTrigger { path: self.id.to_string(), changes: 1, polls: 0 };
        sim_node.process().at_change(next_change, move || {
            if self.context.are_faults_over() {
                return;
            }
            let is_new =
                |file: &SegmentFile| file.generation > 0 && known.iter().all(|old| old.path != file.path);
            if !self.segment_files(sim_node.machine.world()).iter().any(is_new) {
                return self.await_replacement(node, fault, known);
            }
            let changes = 1 + u64::from(fault.severity) % REPLACEMENT_CHANGES;
            let trigger = DiskTrigger { path: String::new(), changes, polls: fault.trigger.polls % 8 };
            sim_node.at_change(trigger, fault.duration, fault.kind == FaultKind::PowerInPass);
        });
    }

    /// Flips a bit in one of the topic's segments on a node.
    pub(in crate::cluster) fn corrupt_segment(&self, node: usize, fault: &ClusterFault) {
        let disk = self.context.sim_nodes[node].machine.world();
        let mut rng = rng::stream(self.context.plan.seed, 0x9100 + u64::from(fault.severity));
        let mut files = self.segment_files(disk);
        files.retain(|file| file.bytes > 0);
        let Some(file) = rng.pick(&files) else { return };
        let position = rng.skewed(1, file.bytes) - 1;
        self.corrupted.borrow_mut().push(node);
        disk.corrupt(&file.path, position, 1 << rng.below(8)).expect("the file was just listed");
        self.context.log(|| format!("byte {position} of {} is corrupted", file.path.display()));
        self.count("segments corrupted", 1);
    }

    /// Writes a few batches and crashes the only node at a step of the passes that follow, one step later
    /// each time, until the passes end before that step. A step is a write, an fsync, a rename or a removal.
    pub(super) async fn crash_at_each_step(self: &Rc<Self>) {
        let sim_node = &self.context.sim_nodes[0];
        let mut writer = Writer::new(self);
        let mut rng = rng::stream(self.context.plan.seed, 0x9004);
        let mut step = 1;
        let mut longest = 0;
        // Passes differ in length, so one that ends early does not end the sweep.
        let mut tries_left = 3;
        while tries_left > 0 && !self.context.observed.has_violation() {
            for _ in 0..BATCHES_PER_PASS {
                writer.write().await;
            }
            let crash = Rc::new(RefCell::new(Some((self.clone(), rng.coin(), rng.next_u64()))));
            let process = sim_node.process();
            let armed = crash.clone();
            process.at_change(
                DiskTrigger { path: String::new(), changes: step, polls: rng.below(3) },
                move || {
                    if let Some((topic, is_power_loss, seed)) = armed.take() {
                        topic.crash_now(step, is_power_loss, seed);
                    }
                },
            );
            if self.context.until(PASSES_END_WITHIN, || process.exit().is_some()).await {
                longest = step;
                step += 1;
                tries_left = 3;
            } else {
                crash.take();
                tries_left -= 1;
            }
            if step > STEPS_MAX {
                return self.report(Invariant::CompactionCompletes, "an idle node keeps writing");
            }
            self.await_model(RECOVERY_TIMEOUT).await;
        }
        self.context.observed.stats.borrow_mut().max("compaction: steps of the longest passes", longest);
    }

    fn crash_now(&self, step: u64, is_power_loss: bool, seed: u64) {
        self.context.log(|| format!("{TOPIC}: the node crashes at step {step}; power loss: {is_power_loss}"));
        self.count("crashes at a step", 1);
        let sim_node = &self.context.sim_nodes[0];
        // Both kinds of crash are checked at every step; the node recovers from one of them.
        self.check_node(0, (!is_power_loss).then_some(seed));
        match is_power_loss {
            true => sim_node.cut_power(Duration::ZERO),
            false => sim_node.kill(Duration::ZERO),
        }
    }
}
