//! Asking a running node: one connection to each shard that is needed, requests routed to the owner and asked again
//! while a node is still starting. For the verbs that ask a few questions and end; it must never carry records.

use crate::cli::values::{OffsetSpec, pattern};
use flumen_client::blocking::RawConnection;
use flumen_client::{Servers, Settings};
use flumen_model::{Code, Error, Kind, Offset, PartitionNumber, RaftGroupId, Result, ShardId, UnixMillis};
use flumen_wire::{
    DescribeRequest, FrameKind, GroupDescription, HelloReply, ListOffsetsRequest, MetadataRequest, OffsetOf,
    PartitionMetadata, Request, TopicMetadata, VERSION_ORDERS,
};
use std::collections::btree_map::{BTreeMap, Entry};
use std::time::{Duration, Instant, SystemTime};

/// What may pass by itself is asked again for so long.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time the user is told the cause.
const NOTE_AFTER: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Groups described at once; a node takes a little more.
const DESCRIBE_AT_ONCE: usize = 10_000;

/// The client's name and patience in the verbs of the command line: a person waits.
pub(crate) fn settings() -> Settings {
    Settings {
        client_id: "flumen-cli".to_owned(),
        connect_timeout: Duration::from_secs(5),

        ..Settings::default()
    }
}

/// The present, by this machine's clock.
pub(crate) fn now() -> UnixMillis {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    UnixMillis(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Asks one node for what only the newest protocol has.
pub(crate) fn call_once<R: Request>(server: &str, request: &R, settings: &Settings) -> Result<R::Reply> {
    connect_for(R::KIND, server, settings)?.call(request)
}

/// A connection over which a kind of request can be asked.
pub(crate) fn connect_for(kind: FrameKind, server: &str, settings: &Settings) -> Result<RawConnection> {
    let connection = RawConnection::connect_following_with(server, Some(ShardId(0)), settings)?;
    if connection.hello().version < kind.since() {
        return Err(Error::new(
            Code::Unsupported,
            format!("the node at {server} runs a release that cannot do this: upgrade it first"),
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

/// Questions to one node.
pub(crate) struct NodeClient {
    /// The one that has answered.
    server: String,
    hello: HelloReply,
    connections: BTreeMap<ShardId, RawConnection>,
    latest_protocol: Option<RawConnection>,
}

impl NodeClient {
    /// Connects to the first node that answers. `Closed` when none does.
    pub(crate) fn connect(servers: &Servers) -> Result<NodeClient> {
        let (server, first) = RawConnection::connect_first(servers, &settings())?;
        Ok(NodeClient {
            server: server.to_owned(),
            hello: first.hello().clone(),
            connections: BTreeMap::from([(ShardId(0), first)]),
            latest_protocol: None,
        })
    }

    /// Asks shard 0 in the newest protocol. None of a node that does not speak it.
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

    /// Where it answers.
    pub(crate) fn server(&self) -> &str {
        &self.server
    }

    /// Who answers.
    pub(crate) fn hello(&self) -> &HelloReply {
        &self.hello
    }

    /// Asks a shard.
    pub(crate) fn call_shard<R: Request>(&mut self, shard: ShardId, request: &R) -> Result<R::Reply> {
        let connection = match self.connections.entry(shard) {
            Entry::Occupied(have) => have.into_mut(),
            Entry::Vacant(none) => {
                none.insert(RawConnection::connect_with(&self.server[..], Some(shard), &settings())?)
            }
        };
        call_with_retries(connection, request)
    }

    /// Asks shard 0, which answers what is not of one partition.
    pub(crate) fn call<R: Request>(&mut self, request: &R) -> Result<R::Reply> {
        self.call_shard(ShardId(0), request)
    }

    /// All topics of users, by name.
    pub(crate) fn topics(&mut self) -> Result<Vec<TopicMetadata>> {
        let mut topics = self.call(&MetadataRequest { topics: Vec::new() })?.topics;
        topics.retain(|topic| !topic.internal);
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// One topic. `UnknownTopic` names the nearest that there is.
    pub(crate) fn topic(&mut self, name: &str) -> Result<TopicMetadata> {
        let found = self.call(&MetadataRequest { topics: vec![name.to_owned()] })?.topics;
        match found.into_iter().find(|topic| topic.name == name) {
            Some(topic) => Ok(topic),
            None => Err(self.unknown(name)),
        }
    }

    /// The topics of some names or patterns, each once and by name. Each of those must find one.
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
                    "no topic matches {text}: `flumen topic list` shows all; a regular expression needs --regex"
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
        let near = topics
            .iter()
            .map(|topic| (strsim::damerau_levenshtein(&topic.name, name), &topic.name))
            .filter(|(distance, _)| *distance <= 3)
            .min();
        let hint = match near {
            Some((_, near)) => format!("did you mean {near}?"),
            None => format!("`flumen topic list` shows all; `flumen topic create {name}` makes it"),
        };
        Error::new(Code::UnknownTopic, format!("there is no topic {name}; {hint}"))
    }

    /// A partition of a topic.
    pub(crate) fn partition(topic: &TopicMetadata, number: PartitionNumber) -> Result<&PartitionMetadata> {
        topic.partitions.get(number.0 as usize).ok_or_else(|| {
            let last = topic.partitions.len().saturating_sub(1);
            let message = format!("topic {} has no partition {number}: it has 0 to {last}", topic.name);
            Error::new(Code::UnknownTopic, message)
        })
    }

    /// The state of partitions, by group.
    pub(crate) fn describe<'a>(
        &mut self,
        partitions: impl IntoIterator<Item = &'a PartitionMetadata>,
    ) -> Result<BTreeMap<RaftGroupId, GroupDescription>> {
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

    /// One of the offsets of a partition; none when no record is that late.
    pub(crate) fn offset(&mut self, partition: &PartitionMetadata, of: OffsetOf) -> Result<Option<Offset>> {
        Ok(self.call_shard(partition.shard, &ListOffsetsRequest { group: partition.group, of })?.offset)
    }

    /// Where a position of the command line is in a partition.
    pub(crate) fn resolve(&mut self, partition: &PartitionMetadata, position: OffsetSpec) -> Result<Offset> {
        let wanted = match position {
            OffsetSpec::Offset(offset) => return Ok(offset),
            OffsetSpec::Start => OffsetOf::Earliest,
            OffsetSpec::End => OffsetOf::Latest,
            OffsetSpec::Time(time) => OffsetOf::Time(time.resolve(now())),
        };
        if let Some(offset) = self.offset(partition, wanted)? {
            return Ok(offset);
        }
        // No record is that late: the next one will be the first.
        let end = self.offset(partition, OffsetOf::Latest)?;
        end.ok_or_else(|| Error::new(Code::NotReady, "the partition does not know its end yet: try again"))
    }
}
