//! The choice of the history to restore. A copy that was detached after a restart leaves the claims of its
//! earlier starts, and only an operator can tell those from the original's.

use crate::tiered::{Lineage, Manifest, ObjectName, Rank};
use crate::tiering::StoreClient;
use crate::tiering::archive::ArchivedTopic;
use crate::tiering::keys::{self, PartitionKeys};
use flumen_io::IoBackend;
use flumen_model::Result;

fn label(tag: u32) -> String {
    format!("{tag:08x}")
}

/// The tag of the chosen start, `None` for the owner, or why the operator must choose.
pub(super) async fn choose<B: IoBackend>(
    client: &StoreClient<B>,
    topic: &ArchivedTopic,
    wanted: Option<&str>,
) -> Result<std::result::Result<Option<u32>, String>> {
    let folder = keys::claims(topic.cluster);
    let claims = client.list_all(&folder, ObjectName::parse).await?;
    if let Some(wanted) = wanted {
        let tag = claims.iter().map(ObjectName::tag).find(|tag| label(*tag) == wanted);
        return Ok(tag
            .map(Some)
            .ok_or_else(|| "the store has no such history; omit --history to see the choices".to_owned()));
    }
    let (copies, ranked) =
        claims.split_at(claims.partition_point(|claim| Rank::of(claim) == Rank::default()));
    let [.., previous, owner] = ranked else { return Ok(Ok(None)) };
    if !Rank::of(owner).follows(Rank::of(previous)) {
        return Ok(Ok(None));
    }
    for copy in copies {
        let lineage: Lineage =
            client.intact(&format!("{folder}/{copy}"), *copy, None).await?.unwrap_or_default();
        let Some(last) = lineage.own.iter().position(|tag| *tag == owner.tag()) else { continue };
        for partition in &topic.partitions {
            let choices =
                describe(client, &PartitionKeys::new(&topic.folder, *partition), &lineage.own[..=last])
                    .await?;
            if choices.len() > 1 {
                return Ok(Err(format!(
                    "a copy of the old cluster has used the store, and the last uploads may be its own; \
                     choose the original's last start with --history. From the oldest start on, partition \
                     {partition} has: {}",
                    choices.join(", ")
                )));
            }
        }
        break;
    }
    Ok(Ok(None))
}

/// What each start has left of a partition. A start deletes the manifests of earlier ones only after its
/// probation.
async fn describe<B: IoBackend>(
    client: &StoreClient<B>,
    keys: &PartitionKeys,
    tags: &[u32],
) -> Result<Vec<String>> {
    let names = client.list_all(&keys.manifests, ObjectName::parse).await?;
    let mut all = Vec::new();
    for name in tags.iter().filter_map(|tag| names.iter().rfind(|name| name.tag() == *tag)) {
        if let Some(manifest) = client.intact::<Manifest>(&keys.manifest(*name), *name, None).await? {
            all.push(format!(
                "{} (starts at offset {}, ends at {})",
                label(name.tag()),
                manifest.log_start,
                manifest.end()
            ));
        }
    }
    Ok(all)
}
