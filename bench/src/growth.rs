//! `bench growth`: runs each workload at 1 %, 10 % and 100 % of a large size, each time on a new node. Time
//! and memory must grow at most linearly.

mod disk;
mod report;
mod workloads;

use report::Report;

use crate::args::Common;
use crate::error::failed;
use crate::plan::Environment;
use crate::report::progress::Progress;
use crate::subject::{Nodes, Start};
use crate::sys;
use flumen_model::error::{Code, Error, Result};
use workloads::{GIGABYTE, Site, Workload};

/// The divisors of the largest size.
const PARTS: [u64; 3] = [100, 10, 1];
/// Disk space that must remain free.
const SPARE_BYTES: u64 = 4 * GIGABYTE;

/// Runs the selected workloads, storing at most `gigabytes`.
pub(crate) fn run(
    environment: &Environment,
    common: &Common,
    nodes: &dyn Nodes,
    gigabytes: u32,
) -> Result<Report> {
    let works = chosen(common, u64::from(gigabytes) * GIGABYTE)?;
    sys::raise_open_files_limit()
        .map_err(|error| failed("failed to raise the open file limit for a thousand connections", error))?;
    let dir = environment.testbed.path().join("growth");
    let cpu = environment.testbed.pins.server;
    let site = Site { nodes, start: Start::usual(dir, cpu, environment.backend.name()) };
    let progress = Progress::new(works.len() * PARTS.len(), common.rounds.into(), common.json_only);
    let mut found = Vec::new();
    let mut done = 0..;
    for round in 0..usize::from(common.rounds) {
        for work in &works {
            for turn in 0..PARTS.len() {
                let size = work.largest / PARTS[(round + turn) % PARTS.len()];
                progress.part(done.next().unwrap_or(0), round, work.name);
                found.extend((work.run)(&site, size)?);
                site.clear()?;
            }
        }
    }
    Ok(Report::of(&found, environment.facts.clone()))
}

fn chosen(common: &Common, stored_bytes: u64) -> Result<Vec<Workload>> {
    let refuse = |text: String| Err(Error::new(Code::InvalidSetting, text));
    let mut works = workloads::all(stored_bytes);
    let names: Vec<_> = works.iter().map(|work| work.name).collect();
    if let Some(unknown) = common.only.iter().find(|name| !names.contains(&name.as_str())) {
        return refuse(format!(
            "bench growth has no part '{unknown}'; available parts: {}",
            names.join(", ")
        ));
    }
    if common.server.is_some() {
        return refuse("bench growth needs a new node for each size; omit --server".to_owned());
    }
    let free =
        sys::free_bytes(&common.dir).map_err(|error| failed("failed to read the free disk space", error))?;
    if common.wants(&["stored"]) && free < stored_bytes + stored_bytes / 8 + SPARE_BYTES {
        let fit = free.saturating_sub(SPARE_BYTES) / 9 * 8 / GIGABYTE;
        return refuse(format!(
            "{} has space for at most --gigabytes {fit}; pass that, or choose another --dir",
            common.dir.display()
        ));
    }
    works.retain(|work| common.wants(&[work.name]));
    Ok(works)
}
