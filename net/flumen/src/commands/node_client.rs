//! A small blocking client for admin requests. It keeps one connection per shard as needed, routes each
//! request to the owning shard, and retries while a node is starting. It is for subcommands that send a few
//! requests and exit, not for producing or consuming.

use crate::cli::values::{OffsetSpec, pattern};
use flumen_client::blocking::RawConnection;
use flumen_client::{Servers, Settings};
use flumen_model::{Code, Error, Kind, Offset, PartitionNumber, RaftGroupId, Result, ShardId, UnixMillis};
use flumen_wire::{
    DescribeRequest, FrameKind, HelloReply, ListOffsetsRequest, MetadataRequest, OffsetOf,
    PartitionDescription, PartitionMetadata, Request, TopicMetadata, VERSION_ORDERS,
};
use std::collections::btree_map::{BTreeMap, Entry};
use std::time::{Duration, Instant, SystemTime};

/// How long a retriable error is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time, a note tells the user the cause of the wait.
const NOTE_AFTER: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Raft groups per describe request; slightly below the node's limit.
const DESCRIBE_AT_ONCE: usize = 10_000;

/// The client id and timeouts of the command line, which suit interactive use.
pub(crate) fn settings() -> Settings {
    Settings {
        client_id: "flumen-cli".to_owned(),
        connect_timeout: Duration::from_secs(5),

        ..Settings::default()
    }
}

/// The current time on this machine.
pub(crate) fn now() -> UnixMillis {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    UnixMillis(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Sends one request to a node over a new connection with the latest protocol version.
pub(crate) fn call_once<R: Request>(server: &str, request: &R, settings: &Settings) -> Result<R::Reply> {
    connect_for(R::KIND, server, settings)?.call(request)
}

/// Opens a connection whose protocol version supports a kind of request.
pub(crate) fn connect_for(kind: FrameKind, server: &str, settings: &Settings) -> Result<RawConnection> {
    let connection = RawConnection::connect_following_with(server, Some(ShardId(0)), settings)?;
    if connection.hello().version < kind.since() {
        return Err(Error::new(
            Code::Unsupported,
            format!(
                "the node at {server} runs a release that does not support this command; upgrade it first"
            ),
        ));
    }
    Ok(connection)
}

fn call_with_retries<R: Request>(connection: &mut RawConnection, request: &R) -> Result<R::Reply> {
    let (began, mut is_noted) = (Instant::now(), false);
    loop {
        match connection.call(request) {
            Err(error) if error.kind() == Kind::Retry && began.elapsed() < RETRY_TIMEOUT => {
                if began.elapsed() >= NOTE_AFTER && !std::mem::replace(&mut is_noted, true) {
                    crate::print::note(&format!("note: still waiting: {}", error.message));
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
            response => return response,
        }
    }
}

/// A blocking admin client for one node.
pub(crate) struct NodeClient {
    /// The address of the node that responded.
    server: String,
    hello: HelloReply,
    connections: BTreeMap<ShardId, RawConnection>,
    latest_protocol: Option<RawConnection>,
}

impl NodeClient {
    /// Connects to the first node that responds. Fails with `Closed` if none does.
    pub(crate) fn connect(servers: &Servers) -> Result<NodeClient> {
        let (server, first) = RawConnection::connect_first(servers, &settings())?;
        Ok(NodeClient {
            server: server.to_owned(),
            hello: first.hello().clone(),
            connections: BTreeMap::from([(ShardId(0), first)]),
            latest_protocol: None,
        })
    }

    /// Sends a request to shard 0 with the latest protocol version. `None` if the node does not support it.
    pub(crate) fn call_if_supported<R: Request>(&mut self, request: &R) -> Result<Option<R::Reply>> {
        let connection = match &mut self.latest_protocol {
            Some(connection) => connection,
            none => none.insert(RawConnection::connect_following_with(
                &self.server[..],
                Some(ShardId(0)),
                &settings(),
            )?),
        };
        (connection.hello().version >= VERSION_ORDERS)
            .then(|| call_with_retries(connection, request))
            .transpose()
    }

    /// The node's address.
    pub(crate) fn server(&self) -> &str {
        &self.server
    }

    /// The node's handshake response.
    pub(crate) fn hello(&self) -> &HelloReply {
        &self.hello
    }

    /// Sends a request to a shard.
    pub(crate) fn call_shard<R: Request>(&mut self, shard: ShardId, request: &R) -> Result<R::Reply> {
        let connection = match self.connections.entry(shard) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(none) => {
                none.insert(RawConnection::connect_with(&self.server[..], Some(shard), &settings())?)
            }
        };
        call_with_retries(connection, request)
    }

    /// Sends a request to shard 0, which handles requests that are not about one partition.
    pub(crate) fn call<R: Request>(&mut self, request: &R) -> Result<R::Reply> {
        self.call_shard(ShardId(0), request)
    }

    /// All user topics, sorted by name.
    pub(crate) fn topics(&mut self) -> Result<Vec<TopicMetadata>> {
        let mut topics = self.call(&MetadataRequest { topics: Vec::new() })?.topics;
        topics.retain(|topic| !topic.internal);
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// One topic. An `UnknownTopic` error suggests the most similar name.
    pub(crate) fn topic(&mut self, name: &str) -> Result<TopicMetadata> {
        let found = self.call(&MetadataRequest { topics: vec![name.to_owned()] })?.topics;
        match found.into_iter().find(|topic| topic.name == name) {
            Some(topic) => Ok(topic),
            None => Err(self.unknown(name)),
        }
    }

    /// The topics that match some names or patterns, sorted by name and without duplicates. Each name or
    /// pattern must match a topic.
    pub(crate) fn matching(&mut self, texts: &[String], is_regex: bool) -> Result<Vec<TopicMetadata>> {
        let mut all = Vec::new();
        for text in texts {
            let before = all.len();
            match pattern(text, is_regex)? {
                None => all.push(self.topic(text)?),
                Some(pattern) => all.extend(
                    self.topics()?.into_iter().filter(|topic| pattern.is_match(topic.name.as_bytes())),
                ),
            }
            if all.len() == before {
                let message = format!(
                    "no topic matches {text}; `flumen topic list` shows all topics, and a regular \
                     expression needs --regex"
                );
                return Err(Error::new(Code::UnknownTopic, message));
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all.dedup_by_key(|topic| topic.id);
        Ok(all)
    }

    fn unknown(&mut self, name: &str) -> Error {
        let topics = self.topics().unwrap_or_default();
        let nearest = topics
            .iter()
            .map(|topic| (strsim::damerau_levenshtein(&topic.name, name), &topic.name))
            .filter(|(distance, _)| *distance <= 3)
            .min();
        let hint = match nearest {
            Some((_, nearest)) => format!("did you mean {nearest}?"),
            None => {
                format!("`flumen topic list` shows all topics, and `flumen topic create {name}` creates it")
            }
        };
        Error::new(Code::UnknownTopic, format!("topic {name} does not exist; {hint}"))
    }

    /// A partition of a topic.
    pub(crate) fn partition(topic: &TopicMetadata, number: PartitionNumber) -> Result<&PartitionMetadata> {
        topic.partitions.get(number.0 as usize).ok_or_else(|| {
            let last = topic.partitions.len().saturating_sub(1);
            let message =
                format!("topic {} has no partition {number}; its partitions are 0 to {last}", topic.name);
            Error::new(Code::UnknownTopic, message)
        })
    }

    /// The state of partitions, by Raft group.
    pub(crate) fn describe<'a>(
        &mut self,
        partitions: impl IntoIterator<Item = &'a PartitionMetadata>,
    ) -> Result<BTreeMap<RaftGroupId, PartitionDescription>> {
        let mut raft_groups: BTreeMap<ShardId, Vec<RaftGroupId>> = BTreeMap::new();
        for partition in partitions {
            raft_groups.entry(partition.shard).or_default().push(partition.group);
        }
        let mut all = BTreeMap::new();
        for (shard, raft_groups) in raft_groups {
            for raft_groups in raft_groups.chunks(DESCRIBE_AT_ONCE) {
                let reply = self.call_shard(shard, &DescribeRequest { groups: raft_groups.to_vec() })?;
                all.extend(reply.groups.into_iter().map(|group| (group.group, group)));
            }
        }
        Ok(all)
    }

    /// Looks up an offset of a partition. `None` if no record has a timestamp that late.
    pub(crate) fn offset(&mut self, partition: &PartitionMetadata, of: OffsetOf) -> Result<Option<Offset>> {
        Ok(self.call_shard(partition.shard, &ListOffsetsRequest { group: partition.group, of })?.offset)
    }

    /// Resolves a command-line position to an offset in a partition.
    pub(crate) fn resolve(&mut self, partition: &PartitionMetadata, position: OffsetSpec) -> Result<Offset> {
        let query = match position {
            OffsetSpec::Offset(offset) => return Ok(offset),
            OffsetSpec::Start => OffsetOf::Earliest,
            OffsetSpec::End => OffsetOf::Latest,
            OffsetSpec::Time(time) => OffsetOf::Time(time.resolve(now())),
        };
        if let Some(offset) = self.offset(partition, query)? {
            return Ok(offset);
        }
        // No record is that late, so the next record to be produced is the first match.
        let end = self.offset(partition, OffsetOf::Latest)?;
        end.ok_or_else(|| {
            Error::new(Code::NotReady, "the partition's high watermark is not known yet; try again")
        })
    }
}
