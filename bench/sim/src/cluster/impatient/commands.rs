//! What the impatient operator does. A refusal is as good as a success.

use super::site::{DriveCommand, Site};
use super::{Operator, PARTITIONS, SECOND, TIERED, TOPICS, URL};
use flumen_engine::tiering::api::{Operation, Task};
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, Link};
use flumen_model::cluster::AdminOperation;
use flumen_model::node::live::MAINTENANCE;
use flumen_model::{NodeId, Offset, ShardId};
use flumen_simulated_node::StoreFault;
use flumen_wire::node::ChangeSettingsRequest;
use flumen_wire::{
    AdminOperationRequest, DeleteTopicRequest, MetadataRequest, PartitionMetadata, RecoverRequest,
    TrimRequest,
};
use std::time::Duration;

/// Longer than a started cluster waits before it deletes older objects.
const CLONE_SECONDS: u32 = 25;

pub(super) type Outcome = Result<(), String>;

impl Operator {
    pub(super) async fn run_command(&mut self) {
        let node = self.rng.index(self.site.machines.len());
        let is_on = self.rng.coin();
        let kind = self.rng.below(25);
        let power_cut = ((5..10).contains(&kind) && self.rng.one_in(4)).then(|| {
            let site = self.site.clone();
            let delay = Duration::from_micros(self.rng.skewed(100, 100_000));
            self.site.backend.spawn(async move {
                site.backend.sleep(delay).await;
                site.machines[node].cut_power();
                site.start(node);
            })
        });
        let (name, outcome) = match kind {
            0 => ("replace all drives", self.replace_drives(node).await),
            1 => ("replace a drive", self.site.swap_drive(node, None, DriveCommand::Replace).await),
            2 => ("fail a drive", self.site.swap_drive(node, None, DriveCommand::Fail).await),
            3 => (
                "retry a drive",
                self.site.swap_drive(node, self.site.shelf_of(node).pop(), DriveCommand::Retry).await,
            ),
            4 => ("throttle", self.site.throttle(is_on).await),
            5 | 6 => ("change the topology", self.change_topology(node).await),
            7 | 8 => ("manage the store", self.manage_store().await),
            9 => ("trim", self.trim().await),
            10 | 11 => ("lose an object", self.lose_object().await),
            12 => ("run a clone", self.run_clone().await),
            13 => ("return to the snapshot", self.return_to_snapshot().await),
            14 => {
                self.take_snapshot();
                ("take a snapshot", Ok(()))
            }
            15 => ("wipe all nodes", self.wipe_nodes(node).await),
            16..19 => ("back up", self.back_up().await),
            19 => ("run a second copy of a node", self.run_second_copy(node).await),
            20 | 21 => ("lose a file", self.lose_file(node).await),
            22 => ("start on an unmounted disk", self.unmount(node).await),
            23 => ("run an empty clone of a node", self.run_empty_clone(node).await),
            _ => {
                for node in if is_on { 0..self.site.machines.len() } else { node..node + 1 } {
                    self.site.machines[node].cut_power();
                    self.site.start(node);
                }
                ("cut the power", Ok(()))
            }
        };
        if let Some(task) = power_cut {
            task.await;
        }
        self.count(name, outcome.is_ok().into());
        self.log(format!("{name} (node {}, {is_on}): {outcome:?}", node + 1));
    }

    async fn replace_drives(&mut self, first: usize) -> Outcome {
        let size = self.site.machines.len();
        self.site.throttle(true).await?;
        for node in (first..first + size).map(|node| node % size) {
            self.site.swap_drive(node, None, DriveCommand::Replace).await?;
            self.site.backend.sleep(self.rng.below(6) as u32 * SECOND).await;
        }
        Ok(())
    }

    async fn wipe_nodes(&mut self, first: usize) -> Outcome {
        let size = self.site.machines.len();
        if size == 1 || self.has_reassigned || !(0..size).all(|node| self.site.shelf_of(node).is_empty()) {
            return Err("that could destroy the last copy".to_owned());
        }
        self.site.throttle(true).await?;
        for node in first..first + size {
            self.site.wipe(node % size).await?;
            self.count("wiped nodes", 1);
        }
        Ok(())
    }

    fn any_partition(&mut self) -> (&'static str, u32) {
        (TOPICS[self.rng.index(TOPICS.len())], self.rng.index(PARTITIONS as usize) as u32)
    }

    pub(super) async fn describe(&self, topic: &str, number: u32) -> Result<PartitionMetadata, String> {
        let mut reply = self.site.call(&MetadataRequest { topics: vec![topic.to_owned()] }).await?;
        let partition =
            reply.topics.pop().and_then(|topic| topic.partitions.into_iter().nth(number as usize));
        Ok(partition.ok_or("the node does not know the topic")?)
    }

    async fn change_topology(&mut self, node: usize) -> Outcome {
        let (topic, number) = self.any_partition();
        let partition = self.describe(topic, number).await?;
        let id = NodeId(node as u32 + 1);
        let size = self.site.machines.len() as u32;
        let places =
            [0, 1, 2].map(|step| (NodeId((id.0 + step) % size + 1), Some(ShardId(self.rng.coin().into()))));
        let order = match self.rng.below(9) {
            0..3 => AdminOperation::Move(partition.group, places[..self.rng.index(4)].to_vec()),
            3 => AdminOperation::Replicate(topic.to_owned(), if self.rng.coin() { 1 } else { 3 }),
            4 => AdminOperation::Drain(id),
            5 => AdminOperation::Undrain(id),
            6 => AdminOperation::Remove(id, false),
            7 => AdminOperation::Balance,
            _ => {
                let set = vec![(MAINTENANCE.to_owned(), self.rng.coin().to_string())];
                return self
                    .site
                    .call(&ChangeSettingsRequest { node: Some(id), set, unset: Vec::new() })
                    .await
                    .map(drop);
            }
        };
        self.has_reassigned = true;
        self.log(format!("{order:?}"));
        self.site.call(&AdminOperationRequest { order }).await.map(drop)
    }

    async fn manage_store(&mut self) -> Outcome {
        let is_on = self.rng.coin();
        let number = self.sent;
        let operation = match self.rng.below(8) {
            0 => return self.site.alter("remote.log.copy.disable", &is_on.to_string()).await,
            1 => return self.site.alter("local.retention.ms", if is_on { "0" } else { "-2" }).await,
            2 => Operation::Run { number, task: Task::Verify(is_on), topics: Vec::new() },
            3 => Operation::Run { number, task: Task::Flush, topics: Vec::new() },
            4 => Operation::Set(format!("{URL}?region=r{number}")),
            5 => Operation::Detach,
            // That gives up only the records of other histories.
            _ => Operation::Attach { accept_loss: is_on },
        };
        self.log(format!("{operation:?}"));
        self.site.tiering(operation).await.map(drop)
    }

    async fn trim(&mut self) -> Outcome {
        let (topic, number) = self.any_partition();
        let before = self.rng.below(40);
        self.trim_before(topic, number, before).await
    }

    pub(super) async fn trim_before(&mut self, topic: &'static str, number: u32, before: u64) -> Outcome {
        let partition = self.describe(topic, number).await?;
        for ledger in [&mut self.acked, &mut self.snapshot.1, &mut self.backup.records] {
            ledger.retain(|key, _| !((topic, number, 0)..(topic, number, before)).contains(key));
        }
        self.rewritten.extend((topic == TIERED).then_some(number));
        self.site
            .call_shard(
                partition.shard,
                &TrimRequest { group: partition.group, before_offset: Offset(before) },
            )
            .await
            .map(drop)
    }

    async fn lose_object(&mut self) -> Outcome {
        let folder = ["/data/", "/manifests/", "/manifests/", "/claims/", "/marker-"][self.rng.index(5)];
        let keys =
            Vec::from_iter(self.store.objects.borrow().keys().filter(|key| key.contains(folder)).cloned());
        let key = self.rng.pick(&keys).ok_or("there is none")?;
        self.store.objects.borrow_mut().remove(key);
        self.log(format!("the store loses {key}"));
        if let Some(partition) =
            key.split_once("/data/").and_then(|(folder, _)| folder.rsplit('/').next()?.parse().ok())
        {
            self.site.backend.sleep(SECOND).await;
            let reports = self.site.tiering(Operation::Topic(TIERED.to_owned())).await.unwrap_or_default();
            self.damaged.extend((reports[partition as usize]["local_start"] != 0).then_some(partition));
            self.rewritten.insert(partition);
        }
        Ok(())
    }

    /// Runs the snapshot of the first node in another network, with a forced recovery if it is part of a
    /// cluster.
    async fn run_clone(&mut self) -> Outcome {
        let backend = self.site.backend.clone();
        let size = self.site.machines.len();
        backend.sleep(5 * SECOND).await;
        // Beside an original that cannot object, a clone counts as a move.
        self.site.tiering(Operation::Attach { accept_loss: false }).await?;
        self.site.machines.iter().for_each(|machine| self.cluster.set_links(machine, &self.spare, Link::CUT));
        self.spare.world().copy_disk_from(&self.snapshot.0[0]);
        let clone = Site::new(&backend, vec![self.spare.clone()], size, size.min(3));
        clone.start_all();
        if size > 1 {
            backend.sleep(12 * SECOND).await;
            let _ = clone
                .call(&RecoverRequest { lost: (2..=size as u32).map(NodeId).collect(), is_confirmed: true })
                .await;
        }
        backend.sleep(SECOND).await;
        self.write(4).await;
        let outcome = match self.rng.below(3) {
            0 => clone.produce(TIERED, 0, 0).await.map(drop).ok_or("it takes no record".to_owned()),
            1 => clone.call(&DeleteTopicRequest { name: TIERED.to_owned() }).await.map(drop),
            _ => clone.alter("retention.ms", "1").await,
        };
        backend.sleep(CLONE_SECONDS * SECOND).await;
        self.spare.cut_power();
        outcome
    }

    /// The records since the snapshot are given up. Those that the cluster acknowledges from now on are not.
    async fn return_to_snapshot(&mut self) -> Outcome {
        self.site.machines.iter().for_each(ClusterMachine::cut_power);
        self.site
            .machines
            .iter()
            .zip(&self.snapshot.0)
            .for_each(|(machine, disk)| machine.world().copy_disk_from(disk));
        self.acked = self.snapshot.1.clone();
        self.backup.may_be_ahead = true;
        self.damaged.extend(&self.rewritten);
        // The producers are often back before the store is.
        self.store.fault.set(self.rng.coin().then_some((StoreFault::Refused, 100)));
        self.site.start_all();
        self.site.backend.sleep(3 * SECOND).await;
        self.write(1).await;
        self.store.fault.set(None);
        Ok(())
    }
}
