//! From the words of `flumen bench` to its exit code: runs the verb, prints and writes the report.

use crate::args::{BenchArgs, BenchCommand, Common};
use crate::baseline::BackendEntry;
use crate::cluster::{self, Members};
use crate::error::failed;
use crate::growth;
use crate::plan::{Environment, execute};
use crate::report::progress::Progress;
use crate::report::{Document, html, table};
use crate::subcommands;
use crate::subject::Nodes;
use flumen_model::error::{Code, Error, Result};
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// A claimed limit was missed.
const MISSED: u8 = 1;
/// The run itself failed.
const FAILED: u8 = 2;

/// What the binary brings: it alone knows the hosts, and how to start a node and reach it.
#[derive(Clone)]
pub struct Launchers {
    /// The hosts that a node can run on, the default first.
    pub backends: Vec<BackendEntry>,
    /// Where nodes come from; without them only the floors can be measured.
    pub nodes: Option<Arc<dyn Nodes>>,
    /// The same for nodes that form a cluster.
    pub members: Option<Arc<dyn Members>>,
}

impl Launchers {
    fn nodes(&self) -> Result<&Arc<dyn Nodes>> {
        self.nodes.as_ref().ok_or_else(starts_none)
    }

    fn members(&self) -> Result<&Arc<dyn Members>> {
        self.members.as_ref().ok_or_else(starts_none)
    }
}

fn starts_none() -> Error {
    let text = "this program can measure floors but start no node: use the full flumen binary";
    Error::new(Code::Unsupported, text)
}

/// Runs a verb. The code is 0 when every claim holds and nothing is wrong,
/// 1 when a claim is missed or there are anomalies, 2 when the run failed; a sentence on standard error says why.
pub fn run(args: &BenchArgs, launchers: &Launchers) -> ExitCode {
    let holds = match args.verb {
        BenchCommand::Cluster { seed, grow: true, .. } => {
            run_cluster(&args.common, seed, cluster::Origin::Alone, launchers)
        }
        BenchCommand::Cluster { seed, ref previous, .. } => run_cluster(
            &args.common,
            seed,
            previous.as_deref().map_or(cluster::Origin::Formed, cluster::Origin::Earlier),
            launchers,
        ),
        BenchCommand::Growth { gigabytes } => run_growth(&args.common, gigabytes, launchers),
        _ => run_benchmark(args, launchers)
            .and_then(|document| deliver(&document, &args.common).map(|()| document.claims_hold())),
    };
    match holds {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(MISSED),
        Err(error) => {
            // A closed standard error leaves the code.
            let _ = writeln!(io::stderr(), "flumen bench: {error}");
            ExitCode::from(FAILED)
        }
    }
}

/// Runs a cluster through faults and prints what came of it; whether all was well.
fn run_cluster(
    common: &Common,
    seed: Option<u64>,
    origin: cluster::Origin<'_>,
    launchers: &Launchers,
) -> Result<bool> {
    let members = launchers.members()?;
    let of_now = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as u64);
    let report = cluster::run(common, seed.unwrap_or_else(of_now), origin, members)?;
    print(if common.json_only { report.json() + "\n" } else { report.text() })?;
    common.json.as_ref().map_or(Ok(()), |file| write(file, &(report.json() + "\n")))?;
    Ok(report.is_clean())
}

/// Runs works at three sizes and prints how time and memory grow; whether no faster than the work.
fn run_growth(common: &Common, gigabytes: u32, launchers: &Launchers) -> Result<bool> {
    let report = growth::run(
        &Environment::prepare(common, &launchers.backends)?,
        common,
        &**launchers.nodes()?,
        gigabytes,
    )?;
    print(if common.json_only { report.json() + "\n" } else { report.text() })?;
    common.json.as_ref().map_or(Ok(()), |file| write(file, &(report.json() + "\n")))?;
    common.html.as_ref().map_or(Ok(()), |file| write(file, &report.page()))?;
    Ok(report.holds())
}

/// Runs a verb that measures and returns its document.
pub fn run_benchmark(args: &BenchArgs, launchers: &Launchers) -> Result<Document> {
    let common = match args.verb {
        BenchCommand::Soak { .. } => Common { rounds: 1, ..args.common.clone() },
        BenchCommand::Hosts if args.common.host.is_empty() => {
            let host = launchers.backends.iter().map(|host| host.name().to_owned()).collect();
            Common { host, ..args.common.clone() }
        }
        _ => args.common.clone(),
    };
    let waiting = Progress::waiting("writing files, starting what is to be measured", common.json_only);
    let environment = Environment::prepare(&common, &launchers.backends)?;
    let plan = match args.verb {
        BenchCommand::Floor { runs: false } => subcommands::baseline::plan(&environment),
        BenchCommand::Floor { runs: true } => subcommands::baseline::runs(&environment),
        BenchCommand::Hosts => subcommands::backends::plan(&environment, &common, launchers.nodes()?)?,
        BenchCommand::Ack => subcommands::ack::plan(&environment, &common, launchers.nodes()?)?,
        BenchCommand::Load => subcommands::load::plan(&environment, &common, launchers.nodes()?)?,
        BenchCommand::Read => subcommands::read::plan(&environment, &common, launchers.nodes()?)?,
        BenchCommand::Replicated => {
            subcommands::replicated::plan(&environment, &common, launchers.members()?)?
        }
        BenchCommand::Restart => subcommands::restart::plan(&environment, &common, launchers.nodes()?)?,
        BenchCommand::Soak { minutes, rate } => {
            subcommands::soak::plan(&environment, &common, launchers.nodes()?, minutes, rate)?
        }
        BenchCommand::Cluster { .. } | BenchCommand::Growth { .. } => {
            return Err(Error::new(
                Code::Unsupported,
                "bench cluster and bench growth have reports of their own, and no such document",
            ));
        }
    };
    // Its ticking thread must not run beside what is measured.
    drop(waiting);
    execute(plan, &environment, &common)
}

/// Prints the report and writes the files that were asked for.
pub fn deliver(document: &Document, common: &Common) -> Result<()> {
    print(if common.json_only { document.json() + "\n" } else { table::text(document) })?;
    if let Some(file) = &common.json {
        write(file, &(document.json() + "\n"))?;
    }
    if let Some(file) = &common.html {
        write(file, &html::page(document))?;
    }
    Ok(())
}

fn print(text: String) -> Result<()> {
    io::stdout().write_all(text.as_bytes()).map_err(|e| failed("cannot print the report", e))
}

fn write(file: &Path, text: &str) -> Result<()> {
    std::fs::write(file, text)
        .map_err(|e| failed(format!("cannot write the report to {}", file.display()), e))
}
