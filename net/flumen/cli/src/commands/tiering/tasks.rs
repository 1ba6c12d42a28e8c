//! `flumen tiering verify` and `flumen tiering flush`, which the partitions' leaders carry out.

use super::{POLL_INTERVAL, RETRY_TIMEOUT, TIMEOUT, connect, offsets_text, problem_line};
use crate::print::table::{Align, Table};
use crate::print::{OutputFormat, progress, units};
use flumen_admin::tiering::call;
use flumen_client::Servers;
use flumen_engine::tiering::api::{Operation, PartitionResult, Task};
use flumen_model::{Code, Error, Result};
use serde_json::json;
use std::hash::{BuildHasher, RandomState};
use std::time::Instant;

/// Polls a task until only partitions without a leader are left.
fn run(
    servers: &Servers,
    topics: &[String],
    task: Task,
    activity: &'static str,
) -> Result<Vec<PartitionResult>> {
    let operation = Operation::Run { number: RandomState::new().hash_one(()), task, topics: topics.to_vec() };
    let mut client = connect(servers, TIMEOUT)?;
    let bar = progress::fraction(activity);
    let mut active_at = Instant::now();
    loop {
        let results: Vec<PartitionResult> =
            call(&mut client, &operation).inspect_err(|_| bar.finish_and_clear())?;
        let done = results.iter().filter(|one| one.done).count();
        if results.iter().any(|one| !one.done && one.result.problem.is_none()) {
            active_at = Instant::now();
        } else if done == results.len() || active_at.elapsed() > RETRY_TIMEOUT {
            bar.finish_and_clear();
            return Ok(results);
        }
        bar.set_length(results.len() as u64);
        bar.set_position(done as u64);
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Prints a summary and each problem, and fails if there is one.
fn finish(results: &[PartitionResult], mut text: String, action: &str, output: OutputFormat) -> Result<()> {
    for PartitionResult { topic, partition, result, .. } in results {
        let lost = (result.lost.len() > 1).then(|| format!("lost offsets {}", offsets_text(&result.lost)));
        text.extend(
            [&lost, &result.problem]
                .into_iter()
                .filter_map(|one| problem_line(format!("{topic}/{partition}"), one)),
        );
    }
    output.print(&json!({ "partitions": results }), |_| {
        if results.is_empty() { "no topic is tiered\n".to_owned() } else { text }
    });
    let count = |test: fn(&&PartitionResult) -> bool| results.iter().filter(test).count() as u64;
    match (count(|one| !one.result.lost.is_empty()), count(|one| one.result.problem.is_some())) {
        (0, 0) => Ok(()),
        (0, failed) => Err(Error::new(
            Code::NotReady,
            format!("failed to {action} {}", units::counted(failed, "partition")),
        )),
        (lost, _) => Err(Error::new(
            Code::Corrupt,
            format!("the store has lost records of {}", units::counted(lost, "partition")),
        )),
    }
}

pub(super) fn verify(
    servers: &Servers,
    topics: &[String],
    checksums: bool,
    output: OutputFormat,
) -> Result<()> {
    let results = run(servers, topics, Task::Verify(checksums), "verifying")?;
    let mut table = Table::new(&[
        ("TOPIC", Align::Left),
        ("STATE", Align::Left),
        ("INTACT OBJECTS", Align::Right),
        ("BAD OBJECTS", Align::Right),
    ]);
    for topic in results.chunk_by(|one, next| one.topic == next.topic) {
        let all = || topic.iter().map(|one| &one.result);
        let intact: u64 = all().map(|one| one.intact).sum();
        let bad: u64 = all().map(|one| one.bad).sum();
        let states = [
            (all().any(|one| !one.lost.is_empty()), "incomplete"),
            (all().any(|one| one.problem.is_some()), "failed"),
            (bad > 0, "repaired"),
        ];
        let state = states.into_iter().find(|(holds, _)| *holds).map_or("complete", |(_, name)| name);
        table.row([topic[0].topic.clone(), state.to_owned(), units::count(intact), units::count(bad)]);
    }
    finish(&results, table.to_string(), "verify", output)
}

pub(super) fn flush(servers: &Servers, topics: &[String], output: OutputFormat) -> Result<()> {
    let results = run(servers, topics, Task::Flush, "uploading")?;
    let uploaded = results.iter().filter(|one| one.result.problem.is_none()).count() as u64;
    finish(
        &results,
        format!("uploaded the records of {}\n", units::counted(uploaded, "partition")),
        "flush",
        output,
    )
}
