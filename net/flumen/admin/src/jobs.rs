//! The list and the cancellation of a queue's unfinished jobs.

use crate::node_client::NodeClient;
use flumen_engine::shares::JobState;
use flumen_model::Result;
use flumen_wire::node::{ListedJob, ScanJobsRequest};
use serde::Serialize;
use std::time::Instant;

#[derive(Serialize)]
pub struct Job {
    pub partition: usize,
    pub offset: u64,
    pub state: &'static str,
    pub deliveries: u8,
    pub due: Option<i64>,
    pub key: Option<String>,
    /// The bytes of `key` if they are not UTF-8, in which case it has replacement characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_hex: Option<String>,
}

#[derive(Serialize, Default)]
pub struct JobList {
    pub jobs: Vec<Job>,
    pub is_truncated: bool,
}

/// Where a list ends early.
pub struct ListLimits<'a> {
    /// The states to list; all if it is empty.
    pub states: &'a [String],
    pub jobs_max: usize,
    pub deadline: Option<Instant>,
}

/// Lists jobs by partition and offset. Each scan has its partition's number.
pub fn list(
    client: &mut NodeClient,
    scans: Vec<(usize, ScanJobsRequest)>,
    limits: &ListLimits<'_>,
) -> Result<JobList> {
    let mut jobs = Vec::new();
    for (partition, scan) in scans {
        let mut next = Some(scan.from);
        while let Some(from) = next {
            let page = client.call_node(&ScanJobsRequest { from, ..scan.clone() })?;
            next = page.next;
            let found = page.jobs.iter().map(|job| Job::new(partition, job));
            jobs.extend(
                found.filter(|job| {
                    limits.states.is_empty() || limits.states.iter().any(|one| one == job.state)
                }),
            );
            if jobs.len() > limits.jobs_max || limits.deadline.is_some_and(|at| at < Instant::now()) {
                jobs.truncate(limits.jobs_max);
                return Ok(JobList { jobs, is_truncated: true });
            }
        }
    }
    Ok(JobList { jobs, is_truncated: false })
}

impl Job {
    fn new(partition: usize, job: &ListedJob) -> Job {
        Job {
            partition,
            offset: job.offset.0,
            state: JobState::name_of(job.state),
            deliveries: job.deliveries,
            due: job.due.map(|due| due.0),
            key: job.has_key.then(|| String::from_utf8_lossy(&job.key).into_owned()),
            key_hex: str::from_utf8(&job.key).is_err().then(|| flumen_model::HEX.encode(&job.key)),
        }
    }
}

/// The jobs that a cancellation has selected.
#[derive(Serialize, Default)]
pub struct Cancellation {
    pub cancelled: u64,
    /// They stay, because a worker holds them or their dead letter is being written.
    pub running: u64,
}

impl Cancellation {
    /// Cancels the jobs of one partition, the last ones first. Otherwise a key's later job could start in
    /// between.
    pub fn add(&mut self, client: &mut NodeClient, scan: ScanJobsRequest) -> Result<()> {
        let scan = ScanJobsRequest { includes_ready: true, cancels: true, ..scan };
        let mut pages = Vec::new();
        for_each_page(client, ScanJobsRequest { is_dry_run: true, ..scan.clone() }, |jobs| {
            pages.extend(
                jobs.first().zip(jobs.last()).map(|(first, last)| (first.offset, last.offset.plus(1))),
            );
        })?;
        for (from, end) in pages.into_iter().rev() {
            for_each_page(client, ScanJobsRequest { from, end, ..scan.clone() }, |jobs| {
                let stays =
                    |job: &&ListedJob| [JobState::Running as u8, JobState::Dead as u8].contains(&job.state);
                let running = jobs.iter().filter(stays).count();
                self.running += running as u64;
                self.cancelled += (jobs.len() - running) as u64;
            })?;
        }
        Ok(())
    }
}

fn for_each_page(
    client: &mut NodeClient,
    mut scan: ScanJobsRequest,
    mut handle: impl FnMut(&[ListedJob]),
) -> Result<()> {
    loop {
        let page = client.call_node(&scan)?;
        handle(&page.jobs);
        let Some(next) = page.next else { return Ok(()) };
        scan.from = next;
    }
}
