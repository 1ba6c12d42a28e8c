//! Seeds for the documents and commands of tiered storage.

use super::{Seed, seed};
use flumen_engine::metadata::{Command, TieringChange};
use flumen_engine::partition_snapshot::PartitionSnapshot;
use flumen_engine::tiered::*;
use flumen_model::node::transactions::AbortedTransaction;
use flumen_model::{Offset, ProducerId};

pub(super) fn seeds() -> Vec<Seed> {
    let name = ObjectName::default();
    let extents = [0, 1].map(|at| Extent {
        base: Offset(at),
        end: Offset(at + 1),
        position: at * 70,
        end_position: at * 70 + 70,
        index_bytes: 72,
        ..Extent::default()
    });
    let aborted = vec![AbortedTransaction {
        producer: ProducerId(7),
        first_offset: Offset(0),
        marker_offset: Offset(1),
    }];
    let state = TieredState {
        manifest: Some(ManifestSummary { oldest: Some(extents[0]), ..Default::default() }),
        ..Default::default()
    };
    let claim = StoreClaim::default().taking_over(7);
    vec![
        seed(
            "object",
            "manifest",
            Manifest { partitions: 3, extents: extents.into(), ..Manifest::default() }.encode(name),
        ),
        seed("object", "page", Page(extents.into()).encode(name)),
        seed(
            "object",
            "index",
            ObjectIndex { blocks: vec![Block { bytes: 70, ..Block::default() }], aborted }.encode(name),
        ),
        seed("object", "claim", claim.lineage.encode(name)),
        seed("metadata_command", "claim-store", Command::Tiering(TieringChange::Claim(claim)).encode()),
        seed("share_command", "publish", TierCommand::Publish(state).encode()),
        seed(
            "partition_snapshot",
            "tiered",
            PartitionSnapshot { tiered: Some(state), ..Default::default() }.encode(),
        ),
        seed(
            "metadata_command",
            "set-store",
            Command::Tiering(TieringChange::SetStore("s3://b".into(), 1)).encode(),
        ),
    ]
}
