//! Tests of backups: the backup machine loses power at random disk writes while the source nodes fail in
//! turn, and backups through a lagging node.

mod interference;

use crate::cluster::each;
use crate::cluster::nodes::{Nodes, ms};
use bytes::Bytes;
use flumen_engine::backup::{BackupSource, async_trait};
use flumen_engine::metadata::Metadata;
use flumen_engine::offsets::Offsets;
use flumen_engine::{CompactedChunk, Records};
use flumen_io::IoBackend;
use flumen_io::mem::{DiskTrigger, Link, MemBackend};
use flumen_log::RaftGroupState;
use flumen_model::{Kind, Offset, RaftGroupId, Result};
use flumen_node::check::check_directory;
use flumen_simulated_node::back_up;
use flumen_wire::node::{CopyCompactedReply, CopyCompactedRequest};
use flumen_wire::{
    CommitOffsetsRequest, CopyRequest, DeleteTopicRequest, MetadataRequest, OffsetCommit, TrimRequest,
};
use std::cell::Cell;
use std::rc::Rc;

/// The machine of the backup.
pub const SPARE: usize = 3;

pub struct Cluster(pub Rc<Nodes>);

#[async_trait(?Send)]
impl BackupSource for Cluster {
    async fn snapshot(&mut self, raft_group: RaftGroupId) -> Result<Bytes> {
        Ok(self
            .0
            .call_with_retry(&CopyRequest { group: raft_group, from: None, to: Offset(0), position: 0 })
            .await?
            .piece)
    }

    async fn records(&mut self, raft_group: RaftGroupId, (from, to): (Offset, Offset)) -> Result<Records> {
        let reply = self
            .0
            .call_with_retry(&CopyRequest { group: raft_group, from: Some(from), to, position: 0 })
            .await?;
        Ok(Records { runs: vec![reply.piece], end: reply.end })
    }

    async fn compacted_records(
        &mut self,
        raft_group: RaftGroupId,
        (from, to): (Offset, Offset),
    ) -> Result<CompactedChunk> {
        let CopyCompactedReply { cleaned, horizon, up_to, stored_bytes, copy } =
            self.0.call_with_retry(&CopyCompactedRequest { raft_group, from, to }).await?;
        let records = Records { runs: vec![copy.piece], end: copy.end };
        Ok(CompactedChunk { records, cleaned, horizon, up_to, stored_bytes })
    }

    fn expect_records(&mut self, _: u64) {}
}

/// Runs a backup until the power is cut, at a given write or right after the end. Returns the end offset of
/// the first topic on that disk.
async fn back_up_until(nodes: &Rc<Nodes>, changes: u64) -> u64 {
    let machine = nodes.machine(SPARE).clone();
    let config = nodes.config(SPARE);
    let mut original = Cluster(nodes.clone());
    let process = machine.start(|_| {
        vec![move |backend: MemBackend| async move {
            back_up(&backend, &config, &mut original).await.unwrap();
        }]
    });
    process.at_change(DiskTrigger { path: String::new(), changes, polls: changes % 5 }, move || {
        machine.cut_power()
    });
    process.ended().await;
    nodes.machine(SPARE).cut_power();
    let config = nodes.config(SPARE);
    let end = Rc::new(Cell::new(0));
    let found = end.clone();
    let check = move |backend: MemBackend| async move {
        let report = check_directory(&backend, &config.data, &config.limits).await.unwrap();
        assert!(
            report.corruption.is_empty() && report.partitions.iter().all(|one| one.corrupt.is_none()),
            "{report:?}"
        );
        found.set(report.partitions.iter().find(|one| one.topic == "orders").unwrap().end.0);
    };
    nodes.machine(SPARE).start(|_| vec![check]).ended().await;
    end.get()
}

#[test]
fn a_power_loss_leaves_a_backup_consistent_and_never_shorter() {
    each(4, |nodes| async move {
        nodes.create_filled("orders", -1, 20).await;
        let raft_group = nodes.call_with_retry(&MetadataRequest { topics: Vec::new() }).await.unwrap().topics
            [0]
        .partitions[0]
            .group;
        let mut end = back_up_until(&nodes, u64::MAX).await;
        assert_eq!(end, 20);
        for round in 0..6 {
            nodes.create_filled("passing", -1, 2).await;
            nodes.kill(round % 3);
            for _ in 0..15 {
                nodes.produce("orders", 0, &"x".repeat(20_000)).await;
            }
            nodes
                .call_with_retry(&TrimRequest { group: raft_group, before_offset: Offset(18 * round as u64) })
                .await
                .unwrap();
            let before =
                std::mem::replace(&mut end, back_up_until(&nodes, 1 + nodes.backend.entropy() % 60).await);
            assert!(end >= before);
            nodes.call_with_retry(&DeleteTopicRequest { name: "passing".into() }).await.unwrap();
            nodes.start(round % 3);
            nodes.wait_ready().await;
        }
        assert!(back_up_until(&nodes, u64::MAX).await >= 110);
    });
}

#[test]
fn a_lagging_node_serves_a_backup_all_acked_data_or_a_retriable_error() {
    each(1, |nodes| async move {
        // Each node in turn, so that it hits leaders and followers.
        for lagging in 0..3 {
            let name = format!("topic-{lagging}");
            nodes.cut_off(lagging);
            nodes.avoided.set(Some(lagging));
            nodes.within.set(ms(20_000));
            nodes.create_filled(&name, -1, 1).await;
            let healthy = (lagging + 1) % 3;
            let described = nodes.native(healthy, &MetadataRequest { topics: vec![name.clone()] }).await;
            let raft_group = described.unwrap().unwrap().topics[0].partitions[0].group;
            let positions = vec![OffsetCommit {
                group: raft_group,
                offset: Offset(1),
                leader_epoch: 0,
                metadata: "".into(),
            }];
            let commit = CommitOffsetsRequest { subscription: name.clone(), positions };
            while !matches!(nodes.native(healthy, &commit).await, Some(Ok(_))) {}

            let is_current = async |raft_group| -> Result<bool> {
                let request = CopyRequest { group: raft_group, from: None, to: Offset(0), position: 0 };
                let state = RaftGroupState::decode(
                    nodes.native(lagging, &request).await.unwrap()?.piece,
                    raft_group,
                )?;
                Ok(match raft_group {
                    RaftGroupId::OFFSETS => Offsets::restore(&state.machine)?.subscription(&name).is_some(),
                    RaftGroupId::METADATA => Metadata::restore(&state.machine)?.view().topic(&name).is_some(),
                    _ => state.next_offset == Offset(1),
                })
            };
            let groups = [RaftGroupId::OFFSETS, RaftGroupId::METADATA, raft_group];
            for link in [Link::CUT, Link { delay: ms(200), ..Link::default() }] {
                for other in (0..3).filter(|other| *other != lagging) {
                    nodes.cluster.set_links(nodes.machine(lagging), nodes.machine(other), link);
                }
                for raft_group in groups {
                    let result = is_current(raft_group).await.map_err(|error| (error.kind(), error));
                    let is_safe = matches!(result, Ok(true) | Err((Kind::Retry | Kind::NotLeader, _)));
                    assert!(is_safe, "node {lagging}, Raft group {raft_group}: {result:?}");
                }
            }
            nodes.cluster.heal_links();
            nodes.backend.sleep(ms(5_000)).await;
            for raft_group in groups {
                assert_eq!(is_current(raft_group).await, Ok(true), "node {lagging}, Raft group {raft_group}");
            }
        }
    });
}
