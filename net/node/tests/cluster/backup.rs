//! A backup whose machine loses its power at drawn changes of its disk, while the nodes that it copies die by turns.

use crate::each;
use crate::nodes::Nodes;
use bytes::Bytes;
use flumen_engine::Records;
use flumen_engine::backup::Original;
use flumen_io::Host;
use flumen_io::mem::{Aim, MemHost};
use flumen_model::{GroupId, Offset, Result};
use flumen_node::backup::back_up;
use flumen_node::check::check_directory;
use flumen_wire::{CopyRequest, DeleteTopicRequest, MetadataRequest, TrimRequest};
use std::cell::Cell;
use std::rc::Rc;

/// The machine of the backup.
const SPARE: usize = 3;

struct Cluster(Rc<Nodes>);

impl Original for Cluster {
    async fn image(&mut self, group: GroupId) -> Result<Bytes> {
        Ok(self.0.insist(&CopyRequest { group, from: None, to: Offset(0), position: 0 }).await?.piece)
    }

    async fn records(&mut self, group: GroupId, (from, to): (Offset, Offset)) -> Result<Records> {
        let reply = self.0.insist(&CopyRequest { group, from: Some(from), to, position: 0 }).await?;
        Ok(Records { runs: vec![reply.piece], end: reply.end })
    }

    fn expect(&mut self, _: u64) {}
}

/// Backs up until the power goes: at a change, or right behind the end. Tells where the first topic ends on that disk then.
async fn back_up_until(nodes: &Rc<Nodes>, changes: u64) -> u64 {
    let (machine, config, mut original) =
        (nodes.machine(SPARE).clone(), nodes.config(SPARE), Cluster(nodes.clone()));
    let process = machine.start(|_| {
        vec![move |host: MemHost| async move {
            back_up(&host, &config, &mut original).await.unwrap();
        }]
    });
    process.at_change(Aim { path: String::new(), changes, polls: changes % 5 }, move || machine.cut_power());
    process.ended().await;
    nodes.machine(SPARE).cut_power();
    let (config, end) = (nodes.config(SPARE), Rc::new(Cell::new(0)));
    let found = end.clone();
    let check = move |host: MemHost| async move {
        let report = check_directory(&host, &config.data, &config.limits).await.unwrap();
        assert!(
            report.damage.is_empty() && report.partitions.iter().all(|one| one.damaged.is_none()),
            "{report:?}"
        );
        found.set(report.partitions.iter().find(|one| one.topic == "orders").unwrap().end.0);
    };
    nodes.machine(SPARE).start(|_| vec![check]).ended().await;
    end.get()
}

#[test]
fn a_loss_of_power_leaves_a_backup_whole_and_never_shorter() {
    each(4, |nodes| async move {
        nodes.stock("orders", -1, 20).await;
        let group = nodes.insist(&MetadataRequest { topics: Vec::new() }).await.unwrap().topics[0].partitions
            [0]
        .group;
        let mut end = back_up_until(&nodes, u64::MAX).await;
        assert_eq!(end, 20);
        for round in 0..6 {
            nodes.stock("passing", -1, 2).await;
            nodes.kill(round % 3);
            for _ in 0..15 {
                nodes.produce("orders", 0, &"x".repeat(20_000)).await;
            }
            nodes.insist(&TrimRequest { group, before_offset: Offset(18 * round as u64) }).await.unwrap();
            let before =
                std::mem::replace(&mut end, back_up_until(&nodes, 1 + nodes.host.entropy() % 60).await);
            assert!(end >= before);
            nodes.insist(&DeleteTopicRequest { name: "passing".into() }).await.unwrap();
            nodes.start(round % 3);
            nodes.wait_ready().await;
        }
        assert!(back_up_until(&nodes, u64::MAX).await >= 110);
    });
}
