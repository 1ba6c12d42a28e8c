//! The deletion of a tiered partition's local records, once the store is seen to have them.

use super::Context;
use super::audit::{Depth, is_complete};
use super::auditor::Auditor;
use super::catalog::Catalog;
use crate::Partition;
use crate::retention::AppendTimes;
use flumen_io::IoBackend;
use flumen_log::segment::Segments;
use flumen_model::{Offset, Result, UnixMillis};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// One deletion covers at most about this many objects and bytes, so that their checks are recent.
const OBJECTS_MAX: usize = 64;
const BYTES_MAX: u64 = 64 << 20;

pub(super) struct LocalRetention<B: IoBackend> {
    context: Rc<Context<B>>,
    partition: Rc<Partition<B>>,
    appends: RefCell<AppendTimes>,
}

impl<B: IoBackend> LocalRetention<B> {
    pub(super) fn new(context: &Rc<Context<B>>, partition: &Rc<Partition<B>>) -> Self {
        LocalRetention { context: context.clone(), partition: partition.clone(), appends: RefCell::default() }
    }

    fn segments(&self) -> &Segments<B> {
        self.partition.log.segments().expect("a partition has segments")
    }

    /// Notes the high watermark's age.
    pub(super) fn sample(&self) {
        let window = Duration::from_millis(self.partition.settings().local_retention_ms().unwrap_or(0));
        self.appends.borrow_mut().record(
            self.context.shard.backend.now(),
            self.partition.high_watermark(),
            window,
        );
    }

    /// The offset below which the local retention keeps nothing.
    fn wanted_local_start(&self) -> Offset {
        let segments = self.segments();
        let settings = self.partition.settings();
        let shard = &self.context.shard;
        let is_low = shard.is_disk_low()
            || shard.with_view(|view| {
                self.partition.other_replicas().into_iter().any(|place| view.is_low_on_space(place))
            });
        let by_size = if is_low { Some(0) } else { settings.local_retention_bytes() }
            .and_then(|bytes| segments.retention().expired_by_size(bytes));
        let by_age = settings.local_retention_ms().map(|ms| {
            let cutoff = UnixMillis(shard.time.corrected_time().0.saturating_sub_unsigned(ms));
            // Records with old timestamps must not make each pass start a new object and segment.
            let sealed_end = segments.retention().expired_by_size(0).unwrap_or_default();
            let appended = self.appends.borrow().older_than(shard.backend.now(), Duration::from_millis(ms));
            segments.retention().expired_by_age(cutoff, sealed_end).unwrap_or_default().max(appended)
        });
        // Active segments alone can fill a drive.
        let is_full = shard.log.is_full().then(|| self.partition.high_watermark());
        by_size.max(by_age).max(is_full).unwrap_or_default()
    }

    fn frees_space(&self, from: Offset, to: Offset) -> bool {
        to > from
            && self.segments().retention().bytes_below(to) > self.segments().retention().bytes_below(from)
    }

    /// Whether a segment could go if it were uploaded.
    pub(super) fn needs_upload(&self) -> bool {
        self.frees_space(self.partition.remote().end(), self.wanted_local_start())
    }

    /// The offset below which the local records should go now.
    pub(super) fn due(&self, auditor: &Auditor<B>) -> Option<Offset> {
        let remote = self.partition.remote();
        let from = remote.local_start();
        let has_loss = remote.replaces_loss(remote.local_start());
        let to = if has_loss { remote.end() } else { self.wanted_local_start().min(remote.end()) };
        let to = auditor
            .findings()
            .bad_in(from..to)
            .next()
            .map_or(to, |bad| bad.base)
            .min(self.partition.high_watermark());
        ((has_loss && to > from) || self.frees_space(from, to)).then_some(to)
    }

    /// Reads the next records that are due back from the store, and returns the offset below which they may
    /// go.
    pub(super) async fn confirm(&self, auditor: &Auditor<B>) -> Result<Offset> {
        let (client, keys) = self.context.client_for(&self.partition)?;
        let catalog = Catalog::of(&self.context, &self.partition);
        let mut from = self.partition.remote().local_start();
        let to = self.due(auditor).unwrap_or(from);
        assert!(to <= self.partition.remote().end().max(from), "only uploaded records are deleted locally");
        assert!(
            to <= self.partition.high_watermark().max(from),
            "only committed records are deleted locally"
        );
        let mut bytes_left = BYTES_MAX;
        for _ in 0..OBJECTS_MAX {
            let next = self.context.wait(|| catalog.find(from, |_| true)).await?;
            let Some(object) = next else { break };
            if from >= to || bytes_left == 0 {
                break;
            }
            if !is_complete(&client, &keys, &object, Depth::Records(from, to)).await? {
                auditor.suspect(object.name);
                return Err(client.error(
                    "verify",
                    &keys.extent(&object),
                    "it is missing or corrupt, so its local records stay",
                ));
            }
            from = object.end;
            bytes_left = bytes_left.saturating_sub(object.index_range().end);
        }
        Ok(from.min(to))
    }
}
