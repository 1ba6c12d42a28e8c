//! The audits of one partition's leader: when they run, and what the last one has found. They run beside its
//! uploads.

use super::audit::{Audit, Depth, Findings};
use super::{Context, keys};
use crate::Partition;
use crate::partition_name::log_partition;
use crate::tiered::{Extent, Manifest, ObjectName};
use flumen_io::IoBackend;
use flumen_io::local::{Semaphore, SemaphorePermit};
use flumen_model::{Code, Error, Mono, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// A partition with a bad object or a failed download is audited after this many check intervals: each
/// minute.
const RECHECK_INTERVALS: u32 = 6;

pub(super) struct Auditor<B: IoBackend> {
    context: Rc<Context<B>>,
    partition: Rc<Partition<B>>,
    findings: RefCell<Rc<Findings>>,
    suspects: RefCell<BTreeSet<ObjectName>>,
    /// A repair replaces objects, so it excludes an audit.
    turn: Semaphore,
    tasks: Rc<()>,
    due_at: Cell<Mono>,
    recheck_at: Cell<Mono>,
    /// The node's lost heartbeats at the last visit.
    losses: Cell<u64>,
}

impl<B: IoBackend> Auditor<B> {
    pub(super) fn new(context: &Rc<Context<B>>, partition: &Rc<Partition<B>>) -> Rc<Self> {
        let (findings, suspects, tasks, due_at, recheck_at, losses) = Default::default();
        let context = context.clone();
        let partition = partition.clone();
        let turn = Semaphore::new(1);
        Rc::new(Auditor { context, partition, findings, suspects, turn, tasks, due_at, recheck_at, losses })
    }

    pub(super) fn findings(&self) -> Rc<Findings> {
        self.findings.borrow().clone()
    }

    /// Whether an audit runs or waits.
    pub(super) fn is_busy(&self) -> bool {
        Rc::strong_count(&self.tasks) > 1
    }

    pub(super) async fn exclude(&self) -> SemaphorePermit {
        self.turn.acquire().await
    }

    /// Makes an audit due now.
    pub(super) fn request(&self) {
        self.due_at.take();
    }

    /// Has the next audit read all records of an object.
    pub(super) fn suspect(&self, name: ObjectName) {
        self.suspects.borrow_mut().insert(name);
    }

    /// Whether a new manifest or a new upload would put something right.
    pub(super) fn needs_repair(&self) -> bool {
        let findings = self.findings();
        let remote = self.partition.remote();
        let mut local = findings.bad_in(remote.local_start()..remote.end());
        remote.manifest().is_some()
            && (findings.needs_manifest || local.any(|object| !remote.local_part(&object).is_empty()))
    }

    /// The error for the first records that are in neither tier.
    pub(super) fn loss(&self) -> Option<Error> {
        let findings = self.findings();
        let lost = findings.lost(&self.partition).into_iter().next()?;
        let object = findings.bad_in(lost.clone()).next()?;
        let (_, keys) = self.context.client_for(&self.partition).ok()?;
        let key = if object.is_hole() { format!("an object in {}", keys.data) } else { keys.extent(&object) };
        let message = format!(
            "offsets {} to {} cannot be read, because {key} is missing or corrupt; put it back, or save what \
             consumers can still read, and delete all records before offset {} with `flumen topic trim`",
            lost.start,
            lost.end.0 - 1,
            lost.end
        );
        Some(self.partition.error(Code::ReadFailed, &message))
    }

    /// Starts a background audit if one is due. Until a repair, readers get the manifest that the last one
    /// has rebuilt.
    pub(super) fn visit(self: &Rc<Self>) {
        let Context { shard, cache, .. } = &*self.context;
        let findings = self.findings();
        let now = shard.backend.now();
        let raft_group = self.partition.raft_group();
        if findings.needs_manifest {
            let bytes = size_of::<Manifest>() + size_of_val(&findings.manifest.extents[..]);
            cache.insert((raft_group, findings.audited, None), findings.manifest.clone(), bytes, now);
        }
        cache.failure(raft_group).inspect(|(name, _)| self.suspect(*name));
        let losses = self.context.node.borrow().heartbeats.losses();
        if self.losses.replace(losses) != losses {
            self.request();
        }
        let is_in_doubt = !findings.bad.is_empty() || !self.suspects.borrow().is_empty();
        if self.is_busy() || (now < self.due_at.get() && !(is_in_doubt && now >= self.recheck_at.get())) {
            return;
        }
        self.due_at.set(self.context.next_sweep());
        let this = self.clone();
        let task = self.tasks.clone();
        shard.spawn(async move {
            let _task = task;
            let _permit = this.context.background_audits.acquire().await;
            let result = this.audit(Depth::Name).await;
            let now = this.context.shard.backend.now();
            let interval = this.context.check_interval();
            this.recheck_at.set(now.plus(if is_in_doubt {
                RECHECK_INTERVALS * interval
            } else {
                Duration::ZERO
            }));
            if result.is_err() {
                this.due_at.update(|at| at.min(now.plus(RECHECK_INTERVALS * interval)));
            }
        });
    }

    /// Audits the cluster's store in its turn.
    pub(super) async fn audit(&self, depth: Depth) -> Result<Rc<Findings>> {
        let _task = self.tasks.clone();
        let _turn = self.exclude().await;
        self.refresh(depth).await
    }

    /// Audits the cluster's store, for a caller that already has the turn.
    pub(super) async fn refresh(&self, depth: Depth) -> Result<Rc<Findings>> {
        let context = &self.context;
        let partition = &self.partition;
        let old = self.findings();
        let (client, keys) = context.client_for(partition)?;
        let suspects =
            self.suspects.borrow().iter().copied().chain(old.bad.iter().map(|object| object.name)).collect();
        let audit = Audit { context, partition, client, keys, depth, suspects };
        // An unmounted store has lost nothing.
        audit.client.check_marker().await?;
        let findings = Rc::new(audit.run().await?);
        if findings.needs_manifest || !findings.bad.is_empty() {
            audit.client.check_marker().await?;
        }
        if findings.bad.len() > old.bad.len() || (findings.needs_manifest && !old.needs_manifest) {
            log_partition!(
                warn,
                partition.name(),
                objects = findings.bad.len(),
                manifest = findings.needs_manifest,
                "objects in the store are missing or corrupt; see `flumen tiering verify`"
            );
        } else if findings.bad.len() < old.bad.len() || (old.needs_manifest && !findings.needs_manifest) {
            context.cache.forget_failure(partition.raft_group());
        }
        self.suspects.borrow_mut().retain(|name| !audit.suspects.contains(name));
        self.findings.replace(findings.clone());
        if context.claim().state.writes() {
            // After a failure, the next audit finds the same.
            let _ = self.update_notes(&findings).await;
        }
        Ok(findings)
    }

    /// Notes the corrupt objects in the store, because a new leader compares only names.
    async fn update_notes(&self, findings: &Findings) -> Result<()> {
        let (client, folders) = self.context.client_for(&self.partition)?;
        let note = |object: &Extent| keys::extent_name(object) + keys::CORRUPT;
        for name in findings.newly_corrupt.iter().map(note) {
            client.put(&format!("{}/{name}", folders.data), vec![name.into()]).await?;
        }
        client.delete(&folders.data, &Vec::from_iter(findings.recovered.iter().map(note))).await
    }

    /// Audits any store, with or without a marker, and keeps no result.
    pub(super) async fn compare(&self, url: &str, depth: Depth) -> Result<Findings> {
        let context = &self.context;
        let partition = &self.partition;
        let client = context.client_of(url, 0);
        let keys = context.client_for(partition)?.1;
        Audit { context, partition, client, keys, depth, suspects: BTreeSet::new() }.run().await
    }
}
