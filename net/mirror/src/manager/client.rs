//! The controller's client of a source. It keeps one connection to each broker, and selects topics and groups.

use super::refusal;
use crate::Context;
use crate::source::{Connection, Source, check_code};
use flumen_engine::metadata::MirrorSource;
use flumen_io::IoBackend;
use flumen_kafka::source::{ListGroups, SourceMetadata, SourceRequest};
use flumen_model::Result;
use flumen_model::node::topic::{check_name, check_not_reserved};
use regex::bytes::{Regex, RegexBuilder};
use std::cell::RefCell;
use std::collections::BTreeMap;

const PATTERN_MEMORY_MAX: usize = 256 << 10;
/// The requests in flight on one connection.
const PIPELINE: usize = 32;

/// Compiles a pattern that must match a whole name.
pub(super) fn compile(pattern: &str) -> Result<Regex> {
    let build = |text: &str| {
        RegexBuilder::new(text)
            .unicode(false)
            .size_limit(PATTERN_MEMORY_MAX)
            .dfa_size_limit(PATTERN_MEMORY_MAX)
            .build()
    };
    build(pattern).and_then(|_| build(&format!("^(?s:{pattern})$"))).map_err(|error| {
        let cause = error.to_string().lines().last().unwrap_or_default().replace("error: ", "");
        refusal(format!("invalid pattern {pattern:.80}: {cause}; write a regular expression, such as 'orders.*', or '.*' for all"))
    })
}

/// A broker's id; `None` for any broker.
pub(super) type Broker = Option<i32>;

pub(super) struct SourceClient<B: IoBackend> {
    pub(super) source: Source<B>,
    topics: Vec<Regex>,
    groups: Vec<Regex>,
    /// The idle connections. A call takes its connection, so that an error or a cancellation closes it.
    idle: RefCell<BTreeMap<Broker, Connection<B>>>,
}

impl<B: IoBackend> SourceClient<B> {
    pub(super) fn new(context: &Context<B>, source: &MirrorSource, cluster: Option<&str>) -> Self {
        let compile_all =
            |patterns: &[String]| patterns.iter().flat_map(|pattern| compile(pattern)).collect();
        SourceClient {
            source: context.source(source, cluster),
            topics: compile_all(&source.topics),
            groups: compile_all(&source.groups),
            idle: RefCell::default(),
        }
    }

    pub(super) fn matches_topic(&self, name: &str) -> bool {
        self.topics.iter().any(|pattern| pattern.is_match(name.as_bytes()))
    }

    pub(super) fn matches_group(&self, name: &str) -> bool {
        self.groups.iter().any(|pattern| pattern.is_match(name.as_bytes()))
    }

    /// An idle connection may be broken, or lead to a broker with stale metadata.
    pub(super) fn disconnect(&self) {
        self.idle.take();
    }

    async fn connection(&self, broker: Broker) -> Result<Connection<B>> {
        let idle = self.idle.borrow_mut().remove(&broker);
        match (idle, broker) {
            (Some(connection), _) => Ok(connection),
            (None, Some(broker)) => self.source.connect_to(broker).await,
            (None, None) => self.source.connect_to_any().await,
        }
    }

    pub(super) async fn with_connection<T>(
        &self,
        broker: Broker,
        work: impl AsyncFnOnce(&mut Connection<B>) -> Result<T>,
    ) -> Result<T> {
        let mut connection = Box::pin(self.connection(broker)).await?;
        let result = work(&mut connection).await?;
        self.idle.borrow_mut().insert(broker, connection);
        Ok(result)
    }

    pub(super) async fn call<R: SourceRequest>(&self, broker: Broker, request: &R) -> Result<R::Response> {
        self.with_connection(broker, async |connection| connection.call(request).await).await
    }

    /// Pipelines requests, and holds one response at a time. `handle` gets the request's index too.
    pub(super) async fn call_each<R: SourceRequest>(
        &self,
        broker: Broker,
        requests: &[R],
        mut handle: impl AsyncFnMut(usize, R::Response),
    ) -> Result<()> {
        for (chunk, some) in requests.chunks(PIPELINE).enumerate() {
            let pipeline = async |connection: &mut Connection<B>| {
                let version = connection.version::<R>(i16::MAX)?;
                for request in some {
                    connection.send(request, version).await?;
                }
                for at in 0..some.len() {
                    let (response, _) = connection.receive::<R>(version).await?;
                    handle(chunk * PIPELINE + at, response).await;
                }
                Ok(())
            };
            self.with_connection(broker, pipeline).await?;
        }
        Ok(())
    }

    /// The metadata with the matching topics, sorted by name.
    pub(super) async fn metadata(&self) -> Result<SourceMetadata> {
        let mut metadata = self
            .with_connection(None, async |connection| self.source.metadata(connection, None).await)
            .await?;
        self.idle.borrow_mut().retain(|broker, _| broker.is_none_or(|broker| self.source.has_broker(broker)));
        metadata.topics.retain(|topic| {
            !topic.is_internal
                && check_name("topic", &topic.name).and(check_not_reserved(&topic.name)).is_ok()
                && self.matches_topic(&topic.name)
        });
        metadata.topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(metadata)
    }

    /// The matching groups that a broker coordinates, with their protocol types.
    pub(super) async fn groups(&self, broker: i32) -> Result<Vec<(String, String)>> {
        if self.groups.is_empty() {
            return Ok(Vec::new());
        }
        let (error, mut groups) = self.call(Some(broker), &ListGroups).await?;
        groups.retain(|(name, _)| self.matches_group(name));
        check_code(error, "Describe on the groups").map(|()| groups)
    }
}
