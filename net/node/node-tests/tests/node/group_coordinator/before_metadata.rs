//! Test of a shard that has no metadata yet, because other shards of its node are still recovering.

use super::common::*;
use bytes::BytesMut;
use flumen_engine::{Acks, ShardConfig};
use flumen_io::IoBackend;
use flumen_io::mem::MemMachine;
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{NodeId, Offset, UnixMillis};
use flumen_simulated_node::{open_shard, start_shard};
use std::rc::Rc;
use std::time::Duration;

#[test]
fn old_records_are_kept_until_the_shard_knows_their_topics_retention() {
    let world = formatted();
    run(MemMachine::new(world.clone(), 1), |backend| async move {
        let [first, _] = start(&backend).await;
        let topic =
            first.controller().unwrap().create_topic("kept", 1, -1, [("retention.ms", "-1")]).await.unwrap();
        let partition = first.partition(topic.partitions[0].raft_group).unwrap();
        let mut builder = BatchBuilder::new(1024, Compression::None).unwrap();
        builder.append(UnixMillis(1), None, Some(b"old"), &[]).unwrap();
        let batch = BytesMut::from(&builder.finish()[..]);
        first.produce(partition.raft_group(), batch, Acks::None, None).unwrap();
        first.flush();
        while partition.high_watermark() < Offset(1) {
            backend.sleep(Duration::from_millis(1)).await;
        }
    });
    run(MemMachine::new(world, 2), |backend| async move {
        let config = ShardConfig {
            drive: Default::default(),
            node: NodeId::FIRST,
            members: vec![NodeId::FIRST],
            log: spec(0),
            topic_defaults: TopicSettings::default(),
            seed: 1,
        };
        let shard = open_shard(backend.clone(), config).await.unwrap();
        start_shard(&shard, Rc::new(|error| panic!("the log failed: {error}")));
        backend.sleep(Duration::from_secs(60)).await;
        let partitions = shard.partitions();
        let kept: Vec<_> = partitions.iter().map(|of| (of.log_start(), of.high_watermark())).collect();
        assert_eq!(kept, [(Offset(0), Offset(1))]);
    });
}
