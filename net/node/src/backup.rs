//! `backup`: all that a running node or cluster has, as the directory of a node that is alone. Done again, it copies what is new.
//!
//! Positions are taken first and written last, so none points beyond its records. All partitions say where they end before any is
//! copied: that is the backup's moment.

use crate::NodeConfig;
use crate::directory::{format, shard_spec, take};
use flumen_engine::Feature;
use flumen_engine::backup::{BackupShard, Original};
use flumen_engine::metadata::{Metadata, MetadataView};
use flumen_io::Host;
use flumen_log::GroupState;
use flumen_log::superblock::Superblock;
use flumen_model::{Code, Error, GroupId, Result, ShardId};
use std::collections::BTreeMap;

/// What the states of groups may hold: they are not looked into.
const FEATURES: [Feature; 4] =
    [Feature::SettingsAsText, Feature::Queues, Feature::ShareGroups, Feature::Delays];

/// Makes a backup in the directory of `config`, or brings it up to date. Tells which topics it has.
///
/// # Errors
/// The directory holds something else; or the original's, or the disk's. What was copied before stays.
pub async fn back_up<H: Host>(
    host: &H,
    config: &NodeConfig,
    original: &mut impl Original,
) -> Result<MetadataView> {
    let _lock = take(host, config).await?;
    let positions = image(original, GroupId::POSITIONS).await?;
    let metadata = image(original, GroupId::METADATA).await?;
    let machine = Metadata::restore(&metadata.machine)?;
    let superblock = superblock(host, config, &machine.view()).await?;
    let alone = machine.alone(superblock.directory_id, superblock.shards);
    let (view, metadata) = (alone.view(), GroupState { machine: alone.snapshot(), ..metadata });
    let mut shards = Vec::new();
    for shard in (0..superblock.shards).map(ShardId) {
        shards.push(
            BackupShard::open(host, shard_spec(&config.data, &superblock, shard, &config.limits)).await?,
        );
    }
    let (mut images, mut records) = (vec![BTreeMap::new(); shards.len()], 0);
    for placed in view.partitions() {
        let (group, shard) = (placed.group, usize::from(placed.shard().0));
        if let Some(image) = unless_deleted(image(original, group).await, &view, group)? {
            let here = shards[shard].log().group(group).map(|log| log.high_watermark()).unwrap_or_default();
            records += image.next_offset.0.saturating_sub(here.max(image.log_start).0);
            images[shard].insert(group, image);
        }
    }
    original.expect(records);
    let mut copy = async |shard: usize| {
        shards[shard].follow(&view).await?;
        for (group, image) in std::mem::take(&mut images[shard]) {
            unless_deleted(shards[shard].copy(group, image, original).await, &view, group)?;
        }
        Ok(())
    };
    let first = &shards[0];
    let all = async {
        for feature in FEATURES {
            first.log().take_on(feature).await?;
        }
        first.keep_state(GroupId::METADATA, &metadata).await?;
        copy(0).await?;
        for (number, shard) in shards.iter().enumerate().skip(1) {
            shard.write(copy(number)).await?;
        }
        first.keep_state(GroupId::POSITIONS, &positions).await
    };
    first.write(Box::pin(all)).await.map(|()| view.clone())
}

async fn image(original: &mut impl Original, group: GroupId) -> Result<GroupState> {
    GroupState::decode(original.image(group).await?, group)
}

/// A topic that goes meanwhile keeps what it has here. Other errors get the partition's name.
fn unless_deleted<T>(result: Result<T>, view: &MetadataView, group: GroupId) -> Result<Option<T>> {
    match (result, view.partition(group)) {
        (Err(error), _) if error.code == Code::UnknownTopic => Ok(None),
        (Err(error), Some((topic, placed))) => Err(Error::new(
            error.code,
            format!("{}/{}: {}", topic.name.as_str(), placed.number, error.message),
        )),
        (result, _) => result.map(Some),
    }
}

/// That of a new directory, or of an earlier backup of the same original.
async fn superblock<H: Host>(host: &H, config: &NodeConfig, of: &MetadataView) -> Result<Superblock> {
    let name = format!("backup of {}", of.birth().map(|birth| birth.cluster).unwrap_or_default());
    match Superblock::load(host, &config.data).await? {
        None => format(host, config, name, |_, _| ()).await,
        Some(found) if found.node_name == name && found.member.is_none() => Ok(found),
        Some(_) => {
            let message = format!(
                "{} holds a node, or the backup of another one: name an empty directory",
                config.data.display()
            );
            Err(Error::new(Code::InvalidRequest, message))
        }
    }
}
