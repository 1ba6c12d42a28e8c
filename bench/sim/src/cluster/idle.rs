//! The scenario whose faults hit a quiesced partition. Under a steady load, the next append wakes a leader
//! and follows the journal's last write, which hides any mistake in the rules for both.

use super::context::Observations;
use super::impatient::site::Site;
use super::plan::{ClusterPlan, ClusterScenario};
use super::targeted::targeted;
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, Link, MemBackend, MemCluster};
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::{ListOffsetsRequest, ListOffsetsResponse, TopicName};
use flumen_kafka::{Api, codes};
use flumen_wire::CreateTopicRequest;
use std::rc::Rc;
use std::time::Duration;

pub(super) const SCENARIO: ClusterScenario = targeted(
    "idle",
    "The leader of an idle partition fails or is cut off, also while a follower is down; a last write is \
     corrupt.",
    &[],
    |rng, plan| {
        plan.nodes = 3;
        plan.drives = 2;
        plan.cores = 2;
        plan.commands = (0..rng.between(2, 6)).map(|_| rng.below(u64::MAX)).collect();
    },
);

const TOPIC: &str = "orders";
const ALL: [usize; 3] = [0, 1, 2];
/// A failover may need a second election.
const FAILOVER_MS: u64 = 6_000;
const RECOVERY_MS: u64 = 30_000;
const LATEST: i64 = -1;

type Checked<T> = Result<T, (Invariant, String)>;

struct Script {
    site: Site,
    cluster: MemCluster,
    observed: Rc<Observations>,
    rng: Rng,
    /// The offset after the last acknowledged record, and the number in that record.
    end: u64,
    last_number: u64,
}

pub(super) async fn run(
    plan: ClusterPlan,
    backend: MemBackend,
    cluster: MemCluster,
    machines: Vec<ClusterMachine>,
    observed: Rc<Observations>,
) {
    let mut site = Site::new(&backend, machines, 0, ALL.len());
    // The last fault needs its record in the journal.
    site.journals_records = plan.seed.is_multiple_of(2);
    let rng = rng::stream(plan.seed, 0x1d1e);
    let mut script = Script { site, cluster, observed: observed.clone(), rng, end: 0, last_number: 0 };
    if let Err((invariant, what)) = script.run(plan.commands).await {
        observed.oracle.borrow_mut().report(invariant, what);
    }
}

impl Script {
    async fn run(&mut self, faults: Vec<u64>) -> Checked<()> {
        self.site.start_all();
        self.wait(5_000, 5_000).await;
        let topic = CreateTopicRequest { name: TOPIC.to_owned(), partitions: 1, settings: Vec::new() };
        self.site
            .call(&topic)
            .await
            .and(self.site.throttle(false).await)
            .map_err(|error| (Invariant::NodeServes, error))?;
        for (index, fault) in faults.iter().enumerate() {
            self.rng = rng::stream(*fault, 0);
            self.wait(6_000, 9_000).await;
            let first = self.write(&ALL, RECOVERY_MS).await?;
            let down = self.rng.coin().then(|| (first + 1 + self.rng.index(2)) % 3);
            self.wait(0, 500).await;
            if let Some(node) = down {
                self.note("a follower is down", node);
                self.site.machines[node].cut_power();
                let most = if self.rng.coin() { 100 } else { 8_000 };
                self.wait(0, most).await;
            }
            let running = Vec::from_iter(ALL.into_iter().filter(|node| Some(*node) != down));
            let leader = self.write(&running, RECOVERY_MS).await?;
            // The corruption stays in the journal, and a second one could affect a majority.
            match index + 1 == faults.len() {
                true => self.corrupt_last_write(leader, down).await,
                false => self.depose(leader, down).await?,
            }
        }
        self.write(&ALL, RECOVERY_MS).await.map(drop)
    }

    fn note(&self, what: &str, node: usize) {
        self.observed.stats.borrow_mut().count(&format!("idle: {what}"), 1);
        self.observed
            .event_log
            .borrow_mut()
            .log(self.site.backend.now().0, || format!("{what}: node {}", node + 1));
    }

    async fn wait(&mut self, least_ms: u64, most_ms: u64) {
        self.site.backend.sleep(Duration::from_millis(self.rng.between(least_ms, most_ms))).await;
    }

    /// Returns the node that has acknowledged a record.
    async fn write(&mut self, nodes: &[usize], within_ms: u64) -> Checked<usize> {
        let backend = self.site.backend.clone();
        let until = backend.now().plus(Duration::from_millis(within_ms));
        for &node in nodes.iter().cycle().take_while(|_| backend.now() < until) {
            self.last_number = self.rng.next_u64();
            let only = Site::new(&backend, vec![self.site.machines[node].clone()], node, ALL.len());
            match only.produce(TOPIC, 0, self.last_number).await {
                Some(offset) if offset < self.end => {
                    return Err((
                        Invariant::OffsetsAreStable,
                        format!("offset {offset} was acknowledged twice"),
                    ));
                }
                Some(offset) => {
                    self.end = offset + 1;
                    return Ok(node);
                }
                None => self.wait(5, 20).await,
            }
        }
        Err((
            Invariant::RecoversAfterFaults,
            format!("no node has acknowledged a record within {within_ms} ms"),
        ))
    }

    /// No client contacts the old leader until a new one has acknowledged a record.
    async fn depose(&mut self, leader: usize, down: Option<usize>) -> Checked<()> {
        self.wait(0, 3_000).await;
        let others = [1, 2].map(|step| (leader + step) % 3);
        let kind = self.rng.index(4);
        self.note(
            [
                "the leader loses power",
                "the leader is not heard",
                "the leader hears nothing",
                "the leader is cut off",
            ][kind],
            leader,
        );
        let machines = &self.site.machines;
        let has_power = kind > 0;
        for other in others {
            let links = [(leader, other), (other, leader)];
            for (from, to) in &links[[0..0, 0..1, 1..2, 0..2][kind].clone()] {
                self.cluster.set_link(&machines[*from], &machines[*to], Link::CUT);
            }
        }
        if !has_power {
            machines[leader].cut_power();
        }
        down.inspect(|node| drop(self.site.start(*node)));
        self.write(&others, FAILOVER_MS).await?;
        if !has_power {
            self.site.start(leader);
        } else if let Some(end) = self.end_offset_at(leader).await.filter(|end| *end < self.end) {
            return Err((
                Invariant::EndOffsetMonotonic,
                format!("the deposed leader reports the end {end} after {}", self.end),
            ));
        }
        self.cluster.heal_links();
        Ok(())
    }

    async fn end_offset_at(&self, node: usize) -> Option<u64> {
        let partitions = vec![ListOffsetsPartition::default().with_timestamp(LATEST)];
        let topic =
            ListOffsetsTopic::default().with_name(TopicName(TOPIC.into())).with_partitions(partitions);
        let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
        let mut response: ListOffsetsResponse =
            self.site.kafka(node).request(Api::ListOffsets, &request, Duration::from_secs(1)).await?;
        let part = response.topics.pop()?.partitions.pop()?;
        (part.error_code == codes::NONE).then_some(part.offset as u64)
    }

    /// The follower with the corrupt record and the third node get time to elect a leader.
    async fn corrupt_last_write(&mut self, leader: usize, down: Option<usize>) {
        let follower =
            ALL.into_iter().find(|node| *node != leader && Some(*node) != down).expect("there are three");
        self.wait(40, 400).await;
        [leader, follower].into_iter().for_each(|node| self.site.machines[node].cut_power());
        let disk = self.site.machines[follower].world();
        let value = self.last_number.to_le_bytes();
        for (path, bytes) in
            disk.files().into_iter().filter(|(path, _)| path.iter().any(|part| part == "journal"))
        {
            // The record repeats its number for several blocks.
            let has_value = |at: &u64| {
                disk.read_range(&path, *at..at + 16)
                    .is_ok_and(|found| found.windows(8).any(|part| part == value))
            };
            if let Some(at) = (0..bytes).step_by(8192).find(has_value) {
                disk.corrupt(&path, at, 1).expect("the file exists");
                self.note("the last write is corrupt", follower);
            }
        }
        down.into_iter().chain([follower]).for_each(|node| drop(self.site.start(node)));
        self.wait(5_000, 5_000).await;
        self.site.start(leader);
    }
}
