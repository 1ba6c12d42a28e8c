//! An operator's tasks for a partition's leader. A task can take hours, so the operator polls it by a number.

use super::Context;
use super::api::{Task, TaskResult};
use super::audit::{Depth, Findings};
use super::auditor::Auditor;
use super::replica::TieredReplica;
use super::retries::Work;
use flumen_io::IoBackend;
use flumen_io::local::{Semaphore, timeout};
use flumen_model::{Mono, Offset, RaftGroupId};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

const AUDITS_MAX: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A task ends when its work has been failing or blocked for this long.
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(10);
/// A task that the operator has not polled for this long is cancelled.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A store with more indexes than can be read in this time is compared by the objects' names and sizes.
const COMPARE_INDEXES_TIMEOUT: Duration = Duration::from_secs(300);
const RANGES_MAX: usize = 100;

struct Running {
    polled_at: Mono,
    result: Rc<OnceCell<TaskResult>>,
}

/// The tasks of one shard.
pub(super) struct Tasks<B: IoBackend> {
    context: Rc<Context<B>>,
    audits: Semaphore,
    running: RefCell<BTreeMap<(u64, RaftGroupId), Running>>,
}

fn pairs(ranges: &[Range<Offset>]) -> Vec<(u64, u64)> {
    ranges.iter().take(RANGES_MAX).map(|range| (range.start.0, range.end.0)).collect()
}

fn counts(findings: &Findings) -> TaskResult {
    TaskResult {
        intact: findings.intact,
        bad: findings.bad.len() as u64 + u64::from(findings.needs_manifest),
        ..TaskResult::default()
    }
}

impl<B: IoBackend> Tasks<B> {
    pub(super) fn new(context: &Rc<Context<B>>) -> Rc<Self> {
        Rc::new(Tasks {
            context: context.clone(),
            audits: Semaphore::new(AUDITS_MAX),
            running: RefCell::default(),
        })
    }

    pub(super) fn expire(&self, now: Mono) {
        self.running.borrow_mut().retain(|_, one| now.since(one.polled_at) < IDLE_MAX);
    }

    /// Starts a task unless it runs, and returns its result once it has one.
    pub(super) fn poll(
        self: &Rc<Self>,
        replica: Rc<TieredReplica<B>>,
        number: u64,
        task: &Task,
    ) -> Option<TaskResult> {
        let shard = &self.context.shard;
        let mut running = self.running.borrow_mut();
        let one = running.entry((number, replica.partition.raft_group())).or_insert_with(|| {
            let this = self.clone();
            let task = task.clone();
            let result = Rc::new(OnceCell::new());
            let shared = result.clone();
            shard.spawn(async move {
                let shard = &this.context.shard;
                let mut run = Box::pin(this.run(&replica, task));
                while Rc::strong_count(&shared) > 1 && shared.get().is_none() && !shard.is_closing() {
                    if let Ok(result) = timeout(&shard.backend, Duration::from_secs(1), &mut run).await {
                        shared.get_or_init(|| {
                            result.unwrap_or_else(|problem| TaskResult {
                                problem: Some(problem),
                                ..TaskResult::default()
                            })
                        });
                    }
                }
            });
            Running { polled_at: Mono::default(), result }
        });
        one.polled_at = shard.backend.now();
        one.result.get().cloned()
    }

    async fn run(&self, replica: &TieredReplica<B>, task: Task) -> Result<TaskResult, String> {
        let auditor = &replica.auditor;
        let partition = &replica.partition;
        replica.retry_now();
        match task {
            Task::Verify(checksums) => {
                self.wait(|| !partition.remote().awaits_adoption(), || replica.problem(|_| true)).await?;
                let permit = self.audits.acquire().await;
                let findings = auditor
                    .audit(if checksums { Depth::ALL_RECORDS } else { Depth::Index })
                    .await
                    .map_err(|error| error.message)?;
                drop(permit);
                let repair = self
                    .wait(|| !auditor.needs_repair(), || replica.problem(|work| work <= Work::Repair))
                    .await;
                let problem = auditor.loss().map(|error| error.message).or(repair.err());
                Ok(TaskResult {
                    lost: pairs(&auditor.findings().lost(partition)),
                    problem,
                    ..counts(&findings)
                })
            }
            Task::Compare(url) => {
                let findings = self.compare(auditor, &url).await.map_err(|error| error.message)?;
                let mut lost = findings.lost(partition);
                let known = auditor.findings().lost(partition);
                lost.retain(|range| {
                    !known.iter().any(|known| known.start <= range.start && range.end <= known.end)
                });
                Ok(TaskResult { lost: pairs(&lost), ..counts(&findings) })
            }
            Task::Flush if !partition.settings().uploads() => {
                Err("its uploads are paused; set remote.log.copy.disable=false".to_owned())
            }
            Task::Flush => {
                let end = partition.high_watermark();
                let obstacle = || {
                    let is_held =
                        partition.last_stable_offset() < end && replica.flush(partition.last_stable_offset());
                    let held = is_held.then(|| {
                        "an open transaction holds its upload back; see `flumen transaction list`".to_owned()
                    });
                    let paused =
                        (!partition.settings().uploads()).then(|| "its uploads were paused".to_owned());
                    replica
                        .problem(|work| work <= Work::Repair || matches!(work, Work::Upload | Work::Describe))
                        .or(held)
                        .or(paused)
                };
                self.wait(|| replica.flush(end), obstacle).await.map(|()| TaskResult::default())
            }
        }
    }

    async fn compare(&self, auditor: &Auditor<B>, url: &str) -> flumen_model::Result<Findings> {
        let at = async |depth| {
            let _permit = self.audits.acquire().await;
            Box::pin(auditor.compare(url, depth)).await
        };
        match timeout(&self.context.shard.backend, COMPARE_INDEXES_TIMEOUT, at(Depth::Index)).await {
            Ok(findings) => findings,
            Err(_) => at(Depth::Name).await,
        }
    }

    async fn wait(
        &self,
        is_done: impl Fn() -> bool,
        obstacle: impl Fn() -> Option<String>,
    ) -> Result<(), String> {
        let backend = &self.context.shard.backend;
        let mut free_at = backend.now();
        while !is_done() {
            match obstacle() {
                Some(problem) if backend.now().since(free_at) > OBSTACLE_TIMEOUT => return Err(problem),
                Some(_) => {}
                None => free_at = backend.now(),
            }
            backend.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
