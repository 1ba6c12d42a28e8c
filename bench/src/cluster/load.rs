//! The clients of a cluster run, all on one thread. They load the cluster until told to finish, then read
//! everything again from the start.

use super::checker::Reader;
use super::context::{Phase, RunContext};
use super::findings::Kind;
use super::link::Links;
use super::{native, offsets, reader, routes, writer};
use crate::error::failed;
use flumen_io::rng::Rng;
use flumen_kafka::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use flumen_kafka::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};
use flumen_kafka::{Api, StrBytes};
use flumen_model::error::{Code, Error, Result};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep};

/// How long a healthy cluster may take to finish the remaining work.
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(200);
const TOPIC_ALREADY_EXISTS: i16 = 36;
/// Small segments, so that there are many.
const SEGMENT_BYTES: &str = "1048576";

/// Runs all clients until the run is over.
pub(super) fn run(context: &Arc<RunContext>, rng: Rng) -> Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| failed("failed to create the clients' runtime", error))?;
    let played = LocalSet::new().block_on(&runtime, play(context, rng));
    context.phase.send_replace(Phase::Over);
    played
}

async fn play(context: &Arc<RunContext>, mut rng: Rng) -> Result<()> {
    let mut followers = JoinSet::new();
    for node in 0..context.nodes.len() {
        followers.spawn_local(routes::follow(context.clone(), node));
    }
    create_topics(context).await?;
    let has_natives = context.workload.native_writers > 0;
    if has_natives {
        native::wait_for_topics(context).await;
    }
    let mut writers = JoinSet::new();
    let mut readers = JoinSet::new();
    for partition in 0..context.partitions.len() {
        for _ in 0..context.workload.writers {
            writers.spawn_local(writer::write(context.clone(), partition, rng.fork()));
        }
        for _ in 0..context.workload.native_writers {
            writers.spawn_local(native::write(context.clone(), partition, rng.fork()));
        }
        readers.spawn_local(reader::read(context.clone(), partition, Reader::Tail));
    }
    if has_natives {
        readers.spawn_local(native::read(context.clone(), rng.fork()));
    }
    writers.spawn_local(offsets::commit_loop(context.clone(), rng.fork()));
    // A reader that fails during the load ends the run.
    let mut phase = context.phase.subscribe();
    tokio::select! {
        _ = phase.wait_for(|phase| *phase > Phase::Load) => {}
        failed = first_failure(&mut readers) => return Err(failed),
    }
    finish(context, writers, "writers have been waiting for acks").await?;
    if context.is(Phase::Finish) {
        context.phase.send_replace(Phase::Read);
    }
    finish(context, readers, "tailing consumers have not reached the end").await?;
    let each = 0..context.partitions.len();
    let fresh = each.clone().map(|partition| reader::read(context.clone(), partition, Reader::Fresh));
    finish(context, all(fresh), "final consumers have not reached the end").await?;
    let seals = each.map(|partition| writer::seal(context.clone(), partition, rng.fork()));
    finish(context, all(seals), "the last records have not been acked").await
}

fn all(tasks: impl Iterator<Item = impl Future<Output = ()> + 'static>) -> JoinSet<()> {
    let mut set = JoinSet::new();
    tasks.for_each(|task| drop(set.spawn_local(task)));
    set
}

/// Waits for the first task that fails, ignoring those that succeed.
async fn first_failure(tasks: &mut JoinSet<()>) -> Error {
    loop {
        match tasks.join_next().await {
            Some(Err(error)) => return client_failed(&error),
            Some(Ok(())) => {}
            None => std::future::pending().await,
        }
    }
}

fn client_failed(error: &tokio::task::JoinError) -> Error {
    Error::new(Code::LogFailed, format!("a benchmark client failed: {error}"))
}

/// Waits until all tasks have finished or the run is over. If they time out while all nodes run, the cluster
/// is reported as stuck.
async fn finish(context: &RunContext, mut tasks: JoinSet<()>, stuck: &str) -> Result<()> {
    let mut phase = context.phase.subscribe();
    let wait = async {
        while let Some(ended) = tasks.join_next().await {
            ended.map_err(|error| client_failed(&error))?;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        _ = phase.wait_for(|phase| *phase == Phase::Over) => Ok(()),
        ended = wait => ended,
        () = sleep(TIMEOUT) => {
            let what = format!("{stuck} for {} s, with all nodes running", TIMEOUT.as_secs());
            context.report_anomaly(Kind::Stuck, "the cluster", what);
            context.phase.send_replace(Phase::Over);
            Ok(())
        }
    }
}

/// Creates the topics through any node, and waits until every partition has a leader.
async fn create_topics(context: &RunContext) -> Result<()> {
    let config = CreatableTopicConfig::default()
        .with_name(StrBytes::from_static_str("segment.bytes"))
        .with_value(Some(StrBytes::from_static_str(SEGMENT_BYTES)));
    let topic = |&(name, partitions): &(&'static str, i32)| {
        CreatableTopic::default()
            .with_name(TopicName(StrBytes::from_static_str(name)))
            .with_num_partitions(partitions)
            .with_replication_factor(-1)
            .with_configs(vec![config.clone()])
    };
    let topics = context.workload.topics.iter().map(topic).collect();
    let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(1000);
    let mut links = Links::new(&context.nodes);
    let began = Instant::now();
    let mut last = "no node responded".to_owned();
    for node in (0..context.nodes.len()).cycle() {
        if context.routes.borrow().all_have_leaders() {
            return Ok(());
        }
        if context.is(Phase::Over) || began.elapsed() > TIMEOUT {
            break;
        }
        match links.call::<CreateTopicsResponse>(node, Api::CreateTopics, &request).await {
            Ok(response) => {
                let refused = response
                    .topics
                    .iter()
                    .find(|topic| ![0, TOPIC_ALREADY_EXISTS].contains(&topic.error_code));
                last = refused.map_or("some partition has no leader".to_owned(), |topic| {
                    let why = topic.error_message.as_ref().map_or("", |why| why.as_str());
                    format!("node {} returned error {}: {why}", node + 1, topic.error_code)
                });
            }
            Err(error) => last = format!("node {}: {error}", node + 1),
        }
        sleep(RETRY_DELAY).await;
    }
    Err(Error::new(Code::NotReady, format!("failed to create the topics: {last}")))
}
