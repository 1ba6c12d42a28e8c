//! The scenario with an operator who runs commands at any moment, and waits for none to take effect. The operator
//! also takes backups, deletes files, starts copies of nodes and returns to old snapshots, while the store loses
//! objects. In the end the operator follows the status's advice. The cluster must then be healthy and writable,
//! with each acknowledged record that neither a trim nor an accepted loss has named.

mod advice;
mod commands;
mod copies;
pub(super) mod site;

use super::context::Observations;
use super::plan::{ClusterPlan, ClusterScenario};
use super::standby::reader::SiteReader;
use super::targeted::targeted;
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use copies::Backup;
use flumen_engine::tiering::api::Operation;
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, MemBackend, MemCluster, MemWorld};
use flumen_simulated_node::SimulatedStore;
use flumen_wire::CreateTopicRequest;
use site::Site;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

pub(super) const SCENARIO: ClusterScenario = targeted(
    "impatient",
    "An operator runs commands at any moment, takes backups, deletes files, and starts copies and old \
     snapshots beside a store that loses objects.",
    &[],
    |rng, plan| {
        plan.nodes = [1, 3, 4][rng.index(3)];
        plan.drives = 2;
        plan.cores = 2;
        plan.commands = (0..rng.between(4, 16)).map(|_| rng.below(u64::MAX)).collect();
    },
);

const URL: &str = "s3://simulated";
const TIERED: &str = "orders";
const PLAIN: &str = "payments";
const TOPICS: [&str; 2] = [TIERED, PLAIN];
const PARTITIONS: u32 = 2;
const SECOND: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of each acknowledged record, by topic, partition and offset.
type Ledger = BTreeMap<(&'static str, u32, u64), u64>;

struct Operator {
    plan: ClusterPlan,
    site: Site,
    cluster: MemCluster,
    spare: ClusterMachine,
    store: Rc<SimulatedStore>,
    observed: Rc<Observations>,
    rng: Rng,
    sent: u64,
    /// Whether a command may have left a partition with one replica, or a node outside the cluster.
    has_reassigned: bool,
    acked: Ledger,
    /// The disks of all nodes at one moment, and what they had acknowledged.
    snapshot: (Vec<MemWorld>, Ledger),
    /// The tiered partitions that may lack the only copy of an object.
    damaged: BTreeSet<u32>,
    /// The tiered partitions whose old objects a trim or a repair has made unnecessary. A snapshot still
    /// needs them.
    rewritten: BTreeSet<u32>,
    /// The plain partitions that have lost a file, and whether that was the only copy.
    lost_files: BTreeMap<u32, bool>,
    backup: Backup,
}

pub(super) async fn run(
    plan: ClusterPlan,
    backend: MemBackend,
    cluster: MemCluster,
    machines: Vec<ClusterMachine>,
    observed: Rc<Observations>,
) {
    let mut operator = Operator {
        store: SimulatedStore::install(&backend),
        spare: cluster.machine("clone", super::sim_node::ip(plan.nodes)),
        backup: Backup {
            machine: cluster.machine("backup", super::sim_node::ip(plan.nodes + 1)),
            records: Ledger::new(),
            may_be_ahead: false,
        },
        lost_files: BTreeMap::new(),
        plan: plan.clone(),
        site: Site::new(&backend, machines, 0, plan.nodes.min(3)),
        cluster,
        observed,
        rng: rng::stream(plan.seed, 0x1a7e),
        sent: 0,
        has_reassigned: false,
        acked: Ledger::new(),
        snapshot: Default::default(),
        damaged: BTreeSet::new(),
        rewritten: BTreeSet::new(),
    };
    if operator.set_up().await.is_none() {
        return operator.report(
            Invariant::NodeServes,
            "failed to set the store, to create the topics or to write to them".to_owned(),
        );
    }
    // Each command has its own random numbers, so that shrinking can drop the others.
    for command in plan.commands {
        operator.rng = rng::stream(command, 0);
        operator.run_command().await;
        operator.write(2).await;
        backend.sleep(Duration::from_millis(operator.rng.skewed(1, 4_000))).await;
    }
    if operator.follow_advice().await {
        operator.check_writable().await;
        operator.check().await;
    }
}

/// Whether a reader has seen a record of a ledger.
fn has_read(
    reader: &SiteReader,
    (&(topic, partition, offset), number): (&(&'static str, u32, u64), &u64),
) -> bool {
    let log = reader.logs.get(&(topic.to_owned(), partition as i32));
    let found = log.and_then(|log| log.records.get(&offset)?.content.1.as_deref());
    found.is_some_and(|value| value.starts_with(&number.to_le_bytes()))
}

impl Operator {
    fn log(&self, what: String) {
        self.observed.event_log.borrow_mut().log(self.site.backend.now().0, || what);
    }

    fn count(&self, what: &str, times: u64) {
        self.observed.stats.borrow_mut().count(&format!("impatient: {what}"), times);
    }

    fn report(&self, invariant: Invariant, what: String) {
        self.observed.oracle.borrow_mut().report(invariant, what);
    }

    async fn set_up(&mut self) -> Option<()> {
        self.site.start_all();
        self.site.backend.sleep(5 * SECOND).await;
        self.site.tiering(Operation::Set(URL.to_owned())).await.ok()?;
        for name in TOPICS {
            let settings = Vec::from_iter(
                (name == TIERED).then(|| ("remote.storage.enable".to_owned(), "true".to_owned())),
            );
            self.site
                .call(&CreateTopicRequest { name: name.to_owned(), partitions: PARTITIONS, settings })
                .await
                .ok()?;
        }
        self.site.alter("local.retention.ms", ["0", "0", "-2"][self.rng.index(3)]).await.ok()?;
        self.write(60).await;
        self.take_snapshot();
        (!self.acked.is_empty()).then_some(())
    }

    async fn write(&mut self, records: usize) {
        self.write_to(&self.site.clone(), records).await;
    }

    async fn write_to(&mut self, site: &Site, records: usize) {
        for (topic, partition) in
            TOPICS.into_iter().flat_map(|topic| (0..PARTITIONS).map(move |number| (topic, number)))
        {
            for _ in 0..records {
                self.sent += 1;
                let Some(offset) = site.produce(topic, partition, self.sent).await else { break };
                if self.acked.insert((topic, partition, offset), self.sent).is_some() {
                    self.report(
                        Invariant::OffsetsAreStable,
                        format!("{topic}/{partition} has acknowledged offset {offset} twice"),
                    );
                }
            }
        }
    }

    fn take_snapshot(&mut self) {
        self.snapshot =
            (self.site.machines.iter().map(|machine| machine.world().copy()).collect(), self.acked.clone());
    }

    async fn check_writable(&mut self) {
        let before = self.acked.len();
        self.write(1).await;
        if self.acked.len() < before + TOPICS.len() * PARTITIONS as usize {
            self.report(Invariant::RecoversAfterFaults, "a healthy cluster refuses a record".to_owned());
        }
    }

    async fn check(&self) {
        let backend = &self.site.backend;
        let mut reader = SiteReader::new(backend, 0..self.site.machines.len());
        let until = backend.now().plus(READ_TIMEOUT);
        while !reader.advance().await && backend.now() < until {
            backend.sleep(SECOND / 10).await;
        }
        self.count("records read", self.acked.len() as u64);
        if let Some(((topic, partition, offset), number)) =
            self.acked.iter().find(|one| !has_read(&reader, *one))
        {
            let next = reader.logs.get(&((*topic).to_owned(), *partition as i32)).map(|log| log.next);
            let what = format!(
                "{topic}/{partition} lacks record {number} at offset {offset}; the reader is at {next:?}"
            );
            self.report(Invariant::AckedRecordsPresent, what);
        }
    }
}
