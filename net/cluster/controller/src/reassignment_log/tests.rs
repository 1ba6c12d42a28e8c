//! Tests of the reassignment events: their fields, and the number of `info` lines in a large reassignment.

use super::*;
use flumen_engine::metadata::*;
use flumen_model::node::features::Feature;
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::{ShardId, UnixMillis};
use std::fmt::{Debug, Write};
use std::sync::mpsc::{Receiver, Sender, channel};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use uuid::Uuid;

/// Sends each event as a line of text.
struct Capture(Sender<String>);

impl tracing::Subscriber for Capture {
    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = event.metadata().level().to_string();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => write!(line, " {value:?}").unwrap(),
            "group" => {}
            name => write!(line, " {name}={value:?}").unwrap(),
        });
        self.0.send(line).unwrap();
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// The metadata of four nodes and the topic `orders`, with the controller's log.
struct Cluster {
    metadata: Metadata,
    index: u64,
    log: ReassignmentLog,
    lines: Receiver<String>,
    _capture: DefaultGuard,
}

fn on(nodes: [u32; 3]) -> Places {
    nodes.into_iter().map(|node| (NodeId(node), ShardId(0))).collect()
}

impl Cluster {
    /// All partitions start on nodes 1, 2 and 3.
    fn new(partitions: u32) -> Cluster {
        let (sender, lines) = channel();
        let _capture = tracing::subscriber::set_default(Capture(sender));
        let mut cluster =
            Cluster { metadata: Metadata::new(), index: 0, log: ReassignmentLog::default(), lines, _capture };
        let member = |id| Member {
            id: NodeId(id),
            directory: Uuid::from_u128(id.into()),
            shards: 1,
            batch_bytes_max: 4096,
        };
        let members = (1..=4).map(member).collect();
        cluster.commit(Command::Init(Init::cluster(Uuid::max(), members, UnixMillis(5))));
        cluster.commit(Command::FinalizeFeatures { features: Feature::Reassignments.bit() });
        cluster.commit(Command::CreateTopic(CreateTopic {
            name: TopicName::new("orders").unwrap(),
            id_bits: 1,
            time: UnixMillis(7),
            partitions,
            partitions_per_shard_max: 10_000,
            settings: TopicSettings::default(),
            replication: ReplicationFactor::Cluster,
        }));
        cluster.assign(0..partitions, [1, 2, 3], Initiator::Unknown);
        cluster.finish();
        cluster.log = ReassignmentLog::default();
        cluster.take_lines();
        cluster
    }

    /// Returns the metadata before and after the command.
    fn commit(&mut self, command: impl Into<Command>) -> (MetadataView, MetadataView) {
        let before = self.metadata.view();
        self.index += 1;
        self.metadata.apply(self.index, &command.into().encode()).unwrap();
        (before, self.metadata.view())
    }

    fn assign(&mut self, partitions: std::ops::Range<u32>, to: [u32; 3], initiator: Initiator) {
        let view = self.metadata.view();
        let chosen = view.partitions().filter(|one| partitions.contains(&one.number.0));
        let ids: Vec<_> = chosen.map(|one| one.raft_group).collect();
        let assignments = ids.iter().map(|id| (*id, Assignment { places: on(to), is_single: None }));
        let (before, after) = self.commit(TopologyChange::Assign(assignments.collect()));
        ids.into_iter().for_each(|id| self.log.assigned((&before, &after), id, initiator));
    }

    fn finish(&mut self) {
        let view = self.metadata.view();
        let tickets: Vec<_> = view
            .partitions()
            .filter_map(|one| Some((one.raft_group, one.reassignment.as_ref()?.ticket)))
            .collect();
        let (before, after) = self.commit(TopologyChange::FinishReassignments(tickets.clone()));
        tickets.into_iter().for_each(|(id, _)| self.log.finished((&before, &after), id));
    }

    fn tick(&mut self, second: u32) {
        self.log.tick(&self.metadata.view(), Mono::default().plus(Duration::from_secs(second.into())));
    }

    fn take_lines(&self) -> Vec<String> {
        self.lines.try_iter().collect()
    }
}

#[test]
fn each_event_names_the_partition_its_replicas_and_the_initiator() {
    let mut cluster = Cluster::new(4);
    cluster.assign(3..4, [4, 2, 3], Initiator::Drain);
    cluster.finish();
    // The rollback of a cancelled reassignment is no completion, and a new preferred leader is no
    // reassignment.
    cluster.assign(1..2, [1, 2, 4], Initiator::Balancer);
    cluster.assign(1..2, [1, 2, 3], Initiator::Operator);
    cluster.assign(0..1, [3, 2, 1], Initiator::Balancer);
    cluster.finish();
    let expected = [
        "INFO reassignment started topic=orders partition=3 from=1:0,2:0,3:0 to=4:0,2:0,3:0 initiator=drain",
        "INFO reassignment completed topic=orders partition=3 from=1:0,2:0,3:0 to=4:0,2:0,3:0 \
         initiator=drain",
        "INFO reassignment started topic=orders partition=1 from=1:0,2:0,3:0 to=1:0,2:0,4:0 \
         initiator=balancer",
        "INFO reassignment cancelled topic=orders partition=1 from=1:0,2:0,3:0 to=1:0,2:0,4:0 \
         initiator=operator",
    ];
    assert_eq!(cluster.take_lines(), expected);
}

#[test]
fn a_thousand_reassignments_write_few_info_lines_and_the_summaries_count_the_rest() {
    let mut cluster = Cluster::new(1000);
    for second in 0..100 {
        cluster.assign(10 * second..10 * second + 10, [4, 2, 3], Initiator::Balancer);
        cluster.finish();
        cluster.tick(second);
    }
    (100..200).for_each(|second| cluster.tick(second));
    let (info, debug): (Vec<_>, Vec<_>) =
        cluster.take_lines().into_iter().partition(|line| line.starts_with("INFO"));
    assert_eq!((info.len(), debug.len()), (20 + 4, 2000 - 20), "{info:#?}");
    let fields = info.iter().flat_map(|line| line.split(' '));
    let counts =
        fields.filter_map(|field| field.strip_prefix("started=").or(field.strip_prefix("completed=")));
    assert_eq!(counts.map(|count| count.parse::<usize>().unwrap()).sum::<usize>(), debug.len());

    cluster.assign(0..1, [1, 2, 3], Initiator::Operator);
    assert!(cluster.take_lines()[0].starts_with("INFO reassignment started"), "the limit has reset");
}

#[test]
fn a_planned_reassignment_is_attributed_to_the_node_that_it_vacates() {
    let mut cluster = Cluster::new(1);
    let (_, view) = cluster.commit(Command::SetNodeState { node: NodeId(1), state: NodeState::Draining });
    let of =
        |from: &[ShardAddress], to| Initiator::of_plan(&view, &BTreeSet::from([NodeId(2)]), from, &on(to));
    assert_eq!(of(&on([1, 2, 3]), [4, 2, 3]), Initiator::Drain);
    assert_eq!(of(&on([1, 2, 3]), [1, 4, 3]), Initiator::Repair);
    assert_eq!(of(&on([1, 2, 3]), [1, 2, 4]), Initiator::Balancer);
    assert_eq!(of(&on([3, 2, 4])[..1], [3, 2, 4]), Initiator::Replication);
}
