//! The operator's commands that make or destroy copies of records: backups, a second process of a running node,
//! empty directories, and deleted files.

use super::commands::Outcome;
use super::{Ledger, Operator, PARTITIONS, PLAIN, READ_TIMEOUT, SECOND};
use crate::cluster::backup::back_up_once;
use crate::cluster::impatient::site::{JOIN_TIME, Site};
use crate::cluster::sim_node;
use crate::cluster::standby::reader::SiteReader;
use crate::oracle::Invariant;
use crate::rng;
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, Link};
use flumen_model::cluster::AdminOperation;
use flumen_model::{NodeId, ShardId};
use flumen_node::{ClusterConfig, NodeConfig};
use flumen_wire::{AdminOperationRequest, MetadataRequest, ReplicasRequest};

/// The folder that the scheduled backup writes.
pub(super) struct Backup {
    pub(super) machine: ClusterMachine,
    /// The records of its completed runs.
    pub(super) records: Ledger,
    /// The cluster has returned to a snapshot since the backup's last completed run.
    pub(super) may_be_ahead: bool,
}

impl Operator {
    /// Runs the backup, restores it, and starts a new folder if that is advised.
    pub(super) async fn back_up(&mut self) -> Outcome {
        let rng = rng::stream(self.rng.below(u64::MAX), 0);
        let result = back_up_once(&self.plan, &self.backup.machine, None, rng).await;
        let result = result.expect("nothing interrupts it").map_err(|error| error.message);
        let is_refused = result.as_ref().is_err_and(|error| error.contains("empty directory"));
        let may_differ = self.backup.may_be_ahead || self.lost_files.values().any(|was_only| *was_only);
        if let Some(error) = result.as_ref().err().filter(|_| is_refused && !may_differ) {
            self.report(Invariant::NodeServes, format!("a backup of the same history fails: {error}"));
        }
        // A run that succeeds keeps what the earlier ones had, too.
        let earlier = self.backup.records.clone();
        if result.is_ok() {
            self.backup.records = self.acked.clone();
            self.backup.may_be_ahead = false;
        }
        self.check_backup([&earlier, &self.backup.records]).await;
        if is_refused {
            self.count("backups of another history", 1);
            self.backup.machine.replace_disk();
            self.backup.records.clear();
        }
        result
    }

    async fn check_backup(&self, ledgers: [&Ledger; 2]) {
        if ledgers.iter().all(|ledger| ledger.is_empty()) {
            return;
        }
        let backend = &self.site.backend;
        let number = self.site.machines.len();
        self.spare.world().copy_disk_from(self.backup.machine.world());
        sim_node::start_once(&self.spare, &NodeConfig { cluster: None, ..sim_node::config(number, 1, 2) });
        let mut reader = SiteReader::new(backend, number..number + 1);
        let until = backend.now().plus(READ_TIMEOUT);
        while !reader.advance().await && backend.now() < until {
            backend.sleep(SECOND / 10).await;
        }
        self.spare.cut_power();
        let mut all = ledgers.into_iter().flatten();
        if let Some(((topic, partition, offset), number)) =
            all.find(|record| !super::has_read(&reader, *record))
        {
            let what = format!("the backup lacks record {number} at offset {offset} of {topic}/{partition}");
            self.report(Invariant::AckedRecordsPresent, what);
        }
    }

    /// Starts a copy of a running node at another address, and writes to it. What it acknowledges must be in the
    /// cluster in the end, and the original must keep running.
    pub(super) async fn run_second_copy(&mut self, node: usize) -> Outcome {
        let backend = self.site.backend.clone();
        let size = self.site.machines.len();
        backend.sleep(5 * SECOND).await;
        if size == 1 || !self.site.is_online(node, ShardId(0)).await {
            return Err("no cluster knows the original".to_owned());
        }
        let current = self.site.machines[node].world().copy();
        self.spare.world().copy_disk_from(if self.rng.coin() { &current } else { &self.snapshot.0[node] });
        self.site.machines.iter().for_each(|one| self.cluster.set_links(one, &self.spare, Link::default()));
        let copy = Site::new(&backend, vec![self.spare.clone()], size, size.min(3));
        let process = copy.start_as(0, NodeId(node as u32 + 1));
        for _ in 0..8 {
            backend.sleep(SECOND).await;
            self.write_to(&copy, 1).await;
        }
        let has_stopped = process.exit().is_some();
        self.spare.cut_power();
        if has_stopped { Ok(()) } else { Err("it keeps running".to_owned()) }
    }

    /// Starts an empty directory with a running node's id at another address. Unless that has `--accept-loss`, the
    /// node then reboots. It must keep its id.
    pub(super) async fn run_empty_clone(&mut self, node: usize) -> Outcome {
        let backend = self.site.backend.clone();
        let size = self.site.machines.len();
        backend.sleep(5 * SECOND).await;
        if size == 1 || node >= 3 || !self.site.is_online(node, ShardId(0)).await {
            return Err("it is no initial member that runs".to_owned());
        }
        self.spare.replace_disk();
        self.site.machines.iter().for_each(|one| self.cluster.set_links(one, &self.spare, Link::default()));
        let accepts_loss = self.rng.coin();
        let mut config = sim_node::config(size, 3, 2);
        config.cluster = config
            .cluster
            .zip(sim_node::config(node, 3, 2).cluster)
            .map(|(own, original)| ClusterConfig { listen: own.listen, accepts_loss, ..original });
        if !accepts_loss && self.rng.coin() {
            self.site.machines[node].cut_power();
        }
        sim_node::start_until_failure(&backend, &self.spare, &config);
        backend.sleep(JOIN_TIME).await;
        if !accepts_loss {
            self.site.machines[node].cut_power();
            backend.sleep(JOIN_TIME).await;
            self.site.start(node);
        }
        self.spare.cut_power();
        Ok(())
    }

    /// Gives a node a sole replica, and starts it on an empty directory for a while. The node must be able to
    /// return with that replica.
    pub(super) async fn unmount(&mut self, node: usize) -> Outcome {
        if self.site.machines.len() == 1 {
            return Err("no cluster knows the node".to_owned());
        }
        let partition = self.rng.below(PARTITIONS.into()) as u32;
        let id = NodeId(node as u32 + 1);
        let order = AdminOperation::Move(self.describe(PLAIN, partition).await?.group, vec![(id, None)]);
        self.has_reassigned = true;
        self.site.throttle(false).await?;
        self.site.call(&AdminOperationRequest { order }).await?;
        self.site.backend.sleep(5 * SECOND).await;
        if self.settled_replicas(partition).await? != [id] {
            return Err("the node has no sole replica".to_owned());
        }
        let machine = self.site.machines[node].clone();
        machine.cut_power();
        let unmounted = machine.world().copy();
        machine.replace_disk();
        self.site.start(node);
        self.site.backend.sleep(JOIN_TIME).await;
        machine.cut_power();
        machine.world().copy_disk_from(&unmounted);
        self.site.start(node);
        Ok(())
    }

    /// Deletes the first segment file of a replica on a stopped node, once for each partition.
    pub(super) async fn lose_file(&mut self, node: usize) -> Outcome {
        let partition = self.rng.below(PARTITIONS.into()) as u32;
        self.site.backend.sleep(3 * SECOND).await;
        let is_only_copy = self.site.machines.len() == 1 || self.has_one_replica(partition).await?;
        let mut reply = self.site.call(&MetadataRequest { topics: vec![PLAIN.to_owned()] }).await?;
        let folder = format!("/{}/{partition}/", reply.topics.pop().ok_or("the topic is unknown")?.id);
        let disk = self.site.machines[node].world();
        let mut files = Vec::from_iter(disk.files().into_iter().map(|(path, _)| path.display().to_string()));
        files.retain(|path| path.contains(&folder) && path.ends_with(".log") && !path.starts_with("/shelf"));
        files.sort();
        if files.len() < 2 || self.lost_files.contains_key(&partition) {
            return Err("it has no closed segment, or has lost one before".to_owned());
        }
        self.site.machines[node].cut_power();
        disk.erase(&files[0]).expect("the node is stopped");
        self.log(format!("{} is deleted", files[0]));
        self.lost_files.insert(partition, is_only_copy);
        self.site.start(node);
        Ok(())
    }

    /// Fails if the metadata cannot tell whether other replicas are complete.
    async fn has_one_replica(&self, partition: u32) -> Result<bool, String> {
        match self.settled_replicas(partition).await?.len() {
            count @ (1 | 3) => Ok(count == 1),
            _ => Err("the other replicas may be incomplete".to_owned()),
        }
    }

    /// The nodes of a plain partition's replicas. Fails while any reassignment is in progress.
    async fn settled_replicas(&self, partition: u32) -> Result<Vec<NodeId>, String> {
        let progress = self.site.call(&AdminOperationRequest { order: AdminOperation::Look }).await?.progress;
        let reply = self.site.call(&ReplicasRequest { topic: PLAIN.to_owned() }).await?;
        match reply.partitions.get(partition as usize) {
            Some(one) if progress.moving.is_empty() && progress.waiting == 0 => {
                Ok(one.wanted.iter().map(|(node, _)| *node).collect())
            }
            _ => Err("the replicas may be incomplete".to_owned()),
        }
    }
}
