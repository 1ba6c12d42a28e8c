//! `flumen queue take`: a worker on the command line. A record is done when it was printed, or when the command that it was given
//! to has ended well.

use super::shell;
use crate::cli::queue::WorkerArgs;
use crate::commands::format::Format;
use crate::commands::node_client::{NodeClient, settings};
use crate::exit::Exit;
use crate::print::{self, OutputFormat};
use crate::start::stop_on_signals;
use flumen_client::{Client, Job, Servers, Worker, WorkerSettings};
use flumen_model::{Code, Error, Result};
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a wait is before the signals are looked at.
const WAIT: Duration = Duration::from_millis(100);
/// The exit code of a command that gives a record up.
const REJECT_EXIT_CODE: i32 = 100;

/// Runs the verb.
pub(crate) fn run(args: &WorkerArgs, servers: &Servers, output: OutputFormat) -> Result<Exit> {
    let stop = stop_on_signals()?;
    let topic = NodeClient::connect(servers)?.topic(&args.name)?;
    if !super::is_queue(&topic) {
        let message =
            format!("{0} is no queue: read it with `flumen consume {0}`, or set queue=true", args.name);
        return Err(Error::new(Code::InvalidRequest, message));
    }
    if let Some(command) = &args.exec {
        shell::check_before_run(command)?;
    }

    let format = if output == OutputFormat::Json { &Format::Json } else { &args.format };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime
        .map_err(|error| Error::new(Code::LimitReached, format!("the client cannot start: {error}")))?;
    let client = Client::of_servers(servers.clone(), settings());
    runtime.block_on(work(args, &client, format, &stop))
}

async fn work(args: &WorkerArgs, client: &Client, format: &Format, stop: &AtomicBool) -> Result<Exit> {
    // A command may take long, and what it has not begun others can do.
    let records_max = match (args.count, &args.exec) {
        (_, Some(_)) => 1,
        (Some(count), None) => u32::try_from(count).unwrap_or(u32::MAX).min(64),
        (None, None) => 64,
    };
    let mut worker =
        client.worker(&args.name, WorkerSettings { records_max, ..WorkerSettings::default() })?;
    let worked = process_all(args, &mut worker, format, stop).await;
    // Others get at once what it has not looked at.
    worker.close().await;
    worked.map(|()| Exit::Ok)
}

async fn process_all(
    args: &WorkerArgs,
    worker: &mut Worker,
    format: &Format,
    stop: &AtomicBool,
) -> Result<()> {
    let (mut done, mut since) = (0, Instant::now());
    while !stop.load(Ordering::Relaxed) && args.count.is_none_or(|count| done < count) {
        let Ok(job) = timeout(WAIT, worker.next()).await else {
            if args.idle_ms.is_some_and(|idle| since.elapsed().as_millis() >= idle.into()) {
                break;
            }
            continue;
        };
        let job = match job {
            // Others come behind it.
            Err(error) if error.code == Code::BatchTooLarge => {
                print::note(&format!("note: {error}"));
                continue;
            }
            job => job?,
        };
        match &args.exec {
            Some(command) => run_command(command, job, format, worker).await?,
            None => {
                if !print(&job, format).await? {
                    ignore_lost_lock(worker.put_back(job).await)?;
                    break;
                }
                ignore_lost_lock(worker.accept(job).await)?;
            }
        }
        done += 1;
        since = Instant::now();
    }
    Ok(())
}

/// Prints a record. False when nobody reads any more.
async fn print(job: &Job, format: &Format) -> Result<bool> {
    let mut text = Vec::new();
    format.write(job, &mut text).expect("memory takes whatever it is given");
    // A slow reader must not block the runtime, which renews this record and returns the buffered ones.
    let written = tokio::task::spawn_blocking(move || {
        let mut out = io::stdout().lock();
        out.write_all(&text).and_then(|()| out.flush())
    });
    match written.await.map_err(io::Error::other).flatten() {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => {
            let message = format!("the output cannot be written: {error}; free space or redirect it");
            Err(Error::new(Code::LogFailed, message))
        }
    }
}

/// Has a command do a record, and says what came of it.
async fn run_command(command: &str, job: Job, format: &Format, worker: &Worker) -> Result<()> {
    let mut input = Vec::new();
    match format {
        Format::Value => input.extend_from_slice(job.value.as_deref().unwrap_or_default()),
        _ => format.write(&job, &mut input).expect("memory takes whatever it is given"),
    }
    let place = format!("{}/{} {}", job.topic, job.partition, job.offset);
    let run = command.to_owned();
    // On a thread of its own: meanwhile the record stays ours.
    let ended = tokio::task::spawn_blocking(move || shell::run(&run, &input)).await;
    let ended = match ended.expect("running a command does not panic") {
        Ok(ended) => ended,
        Err(error) => return ignore_lost_lock(worker.put_back(job).await).and(Err(error)),
    };
    ignore_lost_lock(match ended.code() {
        Some(0) => worker.accept(job).await,
        Some(REJECT_EXIT_CODE) => worker.reject(job).await,
        _ => {
            let deliveries = job.deliveries();
            print::note(&format!("note: {place} comes again, after {deliveries} tries: {ended}"));
            worker.release(job, None).await
        }
    })
}

/// Another worker may have the record by now, or its queue was recreated: neither is a reason to stop.
fn ignore_lost_lock(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if matches!(error.code, Code::NotLent | Code::UnknownTopic) => {
            print::note(&format!("note: {error}"));
            Ok(())
        }
        result => result,
    }
}
