//! The snapshots that define a backup's point in time. They are read in this order, so that a record counts
//! as consumed only if the backup has its results:
//!
//! 1. the partitions, for their log start offsets and share groups
//! 2. the committed offsets, and the metadata
//! 3. the partitions again, for everything else
//!
//! Step 2 and the partitions with transactions are read while the coordinator holds back markers, so that the
//! cut tears no transaction. If step 3 finds a new such partition, both steps are repeated. The other
//! partitions are read within the hold too, if it allows: read later, they may have the results of a
//! transaction that a restore aborts.

use bytes::Bytes;
use flumen_engine::backup::without_tiering;
use flumen_engine::backup::{BackupSource, with_consumption_of};
use flumen_engine::metadata::{Metadata, MetadataView};
use flumen_engine::partition_snapshot;
use flumen_io::IoBackend;
use flumen_log::RaftGroupState;
use flumen_model::node::limits::MARKER_HOLD_MS_MAX;
use flumen_model::{Code, Error, Kind, Offset, RaftGroupId, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const ATTEMPTS_MAX: usize = 8;
/// The first attempts also read the partitions without transactions in their hold, unless there are too many.
const WHOLE_ATTEMPTS_MAX: usize = 6;
const HELD_PLAIN_PARTITIONS_MAX: usize = 2_000;
/// The snapshots per request, outside a hold.
const PAGE: usize = 256;
const INTERNAL: [RaftGroupId; 2] = [RaftGroupId::OFFSETS, RaftGroupId::METADATA];

pub(super) type Snapshots = BTreeMap<RaftGroupId, Result<RaftGroupState>>;

/// The snapshots of all Raft groups.
pub(super) struct Cut {
    pub(super) offsets: RaftGroupState,
    pub(super) metadata: RaftGroupState,
    pub(super) machine: Metadata,
    pub(super) partitions: Snapshots,
    transactional: BTreeSet<RaftGroupId>,
}

impl Cut {
    /// `view` is the source's recent metadata.
    pub(super) async fn take(
        backend: &impl IoBackend,
        source: &mut dyn BackupSource,
        view: &MetadataView,
    ) -> Result<Cut> {
        let mut earlier = read(source, view.partitions().map(|partition| partition.raft_group)).await?;
        let mut transactional = with_transactions(view, &earlier)?;
        for attempt in 0..ATTEMPTS_MAX {
            let available = earlier.iter().filter(|(_, snapshot)| snapshot.is_ok()).map(|(id, _)| *id);
            let mut plain = Vec::from_iter(available.filter(|id| !transactional.contains(id)));
            if attempt >= WHOLE_ATTEMPTS_MAX || plain.len() > HELD_PLAIN_PARTITIONS_MAX {
                plain.clear();
            }
            let began = backend.now();
            let held = read_held(source, &transactional, &plain).await?;
            // Producers get twice the time of a hold before the next one.
            let pause = 2 * backend.now().since(began).min(Duration::from_millis(MARKER_HOLD_MS_MAX));
            if let Some(held) = held {
                let cut = Cut::complete(source, held, &earlier).await?;
                if cut.transactional.is_subset(&transactional) {
                    return Ok(cut);
                }
                transactional = cut.transactional;
            } else {
                // This waits for elections outside a hold.
                let again =
                    read(source, INTERNAL.into_iter().chain(transactional.clone()).chain(plain)).await?;
                earlier.extend(again.into_iter().filter(|(_, snapshot)| snapshot.is_err()));
                transactional.retain(|raft_group| earlier.get(raft_group).is_none_or(Result::is_ok));
            }
            backend.sleep(pause).await;
        }
        Err(Error::new(
            Code::NotReady,
            "failed to take snapshots that agree on transactions without stalling producers; check the \
             cluster's health, and run the backup again",
        ))
    }

    /// Adds the remaining partitions, and what was consumed earlier.
    async fn complete(
        source: &mut dyn BackupSource,
        mut later: Snapshots,
        earlier: &Snapshots,
    ) -> Result<Cut> {
        let [offsets, metadata] = INTERNAL.map(|id| later.remove(&id).expect("it was requested"));
        let offsets = offsets?;
        let metadata = metadata?;
        let machine = Metadata::restore(&metadata.machine)?;
        let view = machine.view();
        later.extend(
            earlier.iter().filter_map(|(id, snapshot)| Some((*id, Err(snapshot.as_ref().err()?.clone())))),
        );
        later.retain(|raft_group, _| view.partition(*raft_group).is_some());
        let rest =
            view.partitions().map(|partition| partition.raft_group).filter(|id| !later.contains_key(id));
        let rest = read(source, rest).await?;
        let flatten = |snapshot| without_tiering(snapshot, &view, source.is_local_only());
        let rewind = |raft_group, later: RaftGroupState| match earlier.get(&raft_group) {
            Some(Ok(earlier)) => with_consumption_of(&flatten(earlier.clone())?, later),
            _ => with_consumption_of(
                &RaftGroupState { log_start: Offset(0), machine: Bytes::new(), ..later.clone() },
                later,
            ),
        };
        let partitions = later
            .into_iter()
            .chain(rest)
            .map(|(id, later)| (id, later.and_then(|later| rewind(id, flatten(later)?))))
            .collect();
        Ok(Cut {
            offsets,
            metadata,
            machine,
            transactional: with_transactions(&view, &partitions)?,
            partitions,
        })
    }
}

/// The source's current metadata.
pub(super) async fn current_view(source: &mut dyn BackupSource) -> Result<MetadataView> {
    let snapshot =
        RaftGroupState::decode(source.snapshot(RaftGroupId::METADATA).await?, RaftGroupId::METADATA)?;
    Ok(Metadata::restore(&snapshot.machine)?.view())
}

/// The available partitions of the topics with transactions. Those that have none yet are likely to be next.
fn with_transactions(view: &MetadataView, snapshots: &Snapshots) -> Result<BTreeSet<RaftGroupId>> {
    let mut topics = BTreeSet::new();
    for snapshot in snapshots.values().flatten() {
        topics.extend(partition_snapshot::split(&snapshot.machine)?.transactions.map(|_| snapshot.topic));
    }
    let partitions =
        topics.into_iter().filter_map(|topic| view.topic_by_id(topic)).flat_map(|topic| &topic.partitions);
    Ok(partitions.map(|partition| partition.raft_group).filter(|id| snapshots[id].is_ok()).collect())
}

/// Reads snapshots in any order. Only a partition's error is kept in the result.
async fn read(
    source: &mut dyn BackupSource,
    raft_groups: impl IntoIterator<Item = RaftGroupId>,
) -> Result<Snapshots> {
    let mut snapshots = Snapshots::new();
    for page in Vec::from_iter(raft_groups).chunks(PAGE) {
        let mut batched = source.snapshots(page, 0).await.unwrap_or_default().into_iter();
        for &raft_group in page {
            let snapshot = match batched.next().filter(|snapshot| !snapshot.is_empty()) {
                Some(snapshot) => Ok(snapshot),
                None => source.snapshot(raft_group).await,
            };
            match snapshot.and_then(|snapshot| RaftGroupState::decode(snapshot, raft_group)) {
                // If no node is reachable, the other partitions would fail too.
                Err(error) if error.kind() == Kind::Closed || raft_group.is_state() => return Err(error),
                snapshot => snapshots.insert(raft_group, snapshot),
            };
        }
    }
    Ok(snapshots)
}

/// Reads the internal Raft groups and then these partitions. `None` if that did not succeed within one hold
/// on markers. The `plain` ones are left out if there is no hold.
async fn read_held(
    source: &mut dyn BackupSource,
    transactional: &BTreeSet<RaftGroupId>,
    plain: &[RaftGroupId],
) -> Result<Option<Snapshots>> {
    let mut all: Vec<_> = INTERNAL.iter().chain(transactional).copied().collect();
    let snapshots = match transactional.is_empty() {
        true => vec![source.snapshot(all[0]).await?, source.snapshot(all[1]).await?],
        false => {
            if !plain.is_empty() {
                tracing::debug!(
                    count = plain.len(),
                    "read partitions without transactions within the hold on markers"
                );
            }
            all.extend(plain);
            source.snapshots(&all, MARKER_HOLD_MS_MAX).await?
        }
    };
    let is_complete = snapshots.len() == all.len() && !snapshots.iter().any(Bytes::is_empty);
    let decoded =
        all.into_iter().zip(snapshots).map(|(id, snapshot)| (id, RaftGroupState::decode(snapshot, id)));
    Ok(is_complete.then(|| decoded.collect()))
}
