//! A small blocking client for admin requests. It keeps one connection per shard as needed, routes each
//! request to the owning shard, and retries during a start or an election. It is for subcommands that send a
//! few requests and exit, not for producing or consuming.

pub use flumen_io::system_time as now;

use crate::credentials::{is_denied, security};
use crate::selectors::{OffsetSpec, pattern};
use flumen_client::blocking::{Client, RawConnection};
use flumen_client::{Security, Servers, Settings};
use flumen_model::node::topic::check_not_reserved;
use flumen_model::{Code, Error, Kind, Offset, PartitionNumber, RaftGroupId, Result, ShardId};
use flumen_wire::{
    DescribeRequest, HelloReply, ListOffsetsRequest, MetadataRequest, OffsetOf, PartitionDescription,
    PartitionMetadata, ReplicasRequest, Request, TopicMetadata,
};
use std::collections::btree_map::{BTreeMap, Entry};
use std::time::{Duration, Instant};

/// How long a retriable error is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time, a note tells the user the cause of the wait.
const NOTE_AFTER: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Raft groups per describe request; slightly below the node's limit.
const DESCRIBE_AT_ONCE: usize = 10_000;

/// The client id and timeouts of the command line, which suit interactive use.
pub fn settings() -> Settings {
    Settings {
        client_id: "flumen-cli".to_owned(),
        connect_timeout: Duration::from_secs(5),

        ..Settings::default()
    }
}

/// A blocking client with the settings and credentials of the command line.
pub fn client(servers: &Servers) -> Client {
    Client::with_bootstrap_servers(servers.clone(), settings()).with_security(security())
}

/// Connects to a shard of a node, which forwards requests for partitions that other nodes lead.
pub fn connect(server: &str, shard: Option<ShardId>, settings: &Settings) -> Result<RawConnection> {
    RawConnection::connect_secure(server, shard, settings, &security())
}

/// Sends one request to a node over a new connection with the latest protocol version.
pub fn call_once<R: Request>(server: &str, request: &R, settings: &Settings) -> Result<R::Reply> {
    connect_latest(server, settings)?.call(request)
}

/// Connects to shard 0 with the latest protocol version, which has every kind of request.
pub fn connect_latest(server: &str, settings: &Settings) -> Result<RawConnection> {
    RawConnection::connect_following_secure(server, Some(ShardId(0)), settings, &security())
}

/// The node forwards requests, so it reports `NotLeader` only until it learns of the new leader.
fn is_transient(code: Code) -> bool {
    code.kind() == Kind::Retry || code == Code::NotLeader
}

fn with_retries<T>(timeout: Duration, mut call: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    let mut is_noted = false;
    loop {
        match call() {
            Err(error) if is_transient(error.code) && began.elapsed() < timeout => {
                if began.elapsed() >= NOTE_AFTER && !std::mem::replace(&mut is_noted, true) {
                    crate::note(&format!("note: still waiting: {}", error.message));
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
            response => return response,
        }
    }
}

/// A blocking admin client for one node.
pub struct NodeClient {
    /// The address of the node that responded.
    server: String,
    hello: HelloReply,
    settings: Settings,
    security: Security,
    retry_timeout: Duration,
    connections: BTreeMap<ShardId, RawConnection>,
    latest_protocol: Option<RawConnection>,
}

impl NodeClient {
    /// Connects to the first node that responds. Fails with `Closed` if none does.
    pub fn connect(servers: &Servers) -> Result<NodeClient> {
        NodeClient::connect_as(servers, settings(), security(), RETRY_TIMEOUT)
    }

    /// Like [`NodeClient::connect`], without the settings and credentials of the command line.
    pub fn connect_as(
        servers: &Servers,
        settings: Settings,
        security: Security,
        retry_timeout: Duration,
    ) -> Result<NodeClient> {
        let (server, first) = RawConnection::connect_first_secure(servers, &settings, &security)?;
        Ok(NodeClient {
            settings,
            security,
            retry_timeout,
            server: server.to_owned(),
            hello: first.hello().clone(),
            connections: BTreeMap::from([(ShardId(0), first)]),
            latest_protocol: None,
        })
    }

    /// Sends a request to shard 0 with the latest protocol version.
    pub fn call_node<R: Request>(&mut self, request: &R) -> Result<R::Reply> {
        let timeout = self.retry_timeout;
        let connection = self.latest_protocol()?;
        with_retries(timeout, || connection.call(request))
    }

    /// Like [`NodeClient::call_node`], without a further connection and its login.
    pub fn call_on_first<R: Request>(&mut self, request: &R) -> Result<R::Reply> {
        self.connections.get_mut(&ShardId(0)).expect("it was opened first").call(request)
    }

    fn latest_protocol(&mut self) -> Result<&mut RawConnection> {
        Ok(match &mut self.latest_protocol {
            Some(connection) => connection,
            none => none.insert(RawConnection::connect_following_secure(
                &self.server,
                Some(ShardId(0)),
                &self.settings,
                &self.security,
            )?),
        })
    }

    /// The node's address.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// The node's handshake response.
    pub fn hello(&self) -> &HelloReply {
        &self.hello
    }

    /// Sends a request to a shard.
    pub fn call_shard<R: Request>(&mut self, shard: ShardId, request: &R) -> Result<R::Reply> {
        let connection = match self.connections.entry(shard) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(none) => none.insert(RawConnection::connect_secure(
                &self.server,
                Some(shard),
                &self.settings,
                &self.security,
            )?),
        };
        with_retries(self.retry_timeout, || connection.call(request))
    }

    /// Sends a request to shard 0, which handles requests that are not about one partition.
    pub fn call<R: Request>(&mut self, request: &R) -> Result<R::Reply> {
        self.call_shard(ShardId(0), request)
    }

    /// All user topics, sorted by name.
    pub fn topics(&mut self) -> Result<Vec<TopicMetadata>> {
        let mut topics = self.call(&MetadataRequest { topics: Vec::new() })?.topics;
        topics.retain(|topic| !topic.internal);
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// One topic. An `UnknownTopic` error suggests the most similar name.
    pub fn topic(&mut self, name: &str) -> Result<TopicMetadata> {
        let found = self.call(&MetadataRequest { topics: vec![name.to_owned()] })?.topics;
        match found.into_iter().find(|topic| topic.name == name) {
            Some(topic) => Ok(topic),
            None => Err(self.unknown(name)),
        }
    }

    /// The topics that match some names or patterns, sorted by name and without duplicates. Each name or
    /// pattern must match a topic.
    pub fn matching(&mut self, texts: &[String], is_regex: bool) -> Result<Vec<TopicMetadata>> {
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
        // The metadata omits a topic that the user may not describe; this request reports the denial.
        if security().is_enabled()
            && let Err(error) = self.call_node(&ReplicasRequest { topic: name.to_owned() })
            && is_denied(&error)
        {
            return Error::new(error.code, format!("failed to look up topic {name}: {error}"));
        }
        let topics = self.topics().unwrap_or_default();
        let nearest = topics
            .iter()
            .map(|topic| (strsim::damerau_levenshtein(&topic.name, name), &topic.name))
            .filter(|(distance, _)| *distance <= 3)
            .min();
        let hint = match nearest {
            _ if check_not_reserved(name).is_err() => {
                "Flumen keeps this state in no topic; see `flumen group` and `flumen transaction`".to_owned()
            }
            Some((_, nearest)) => format!("did you mean {nearest}?"),
            None => {
                format!("`flumen topic list` shows all topics, and `flumen topic create {name}` creates it")
            }
        };
        Error::new(Code::UnknownTopic, format!("topic {name} does not exist; {hint}"))
    }

    /// A partition of a topic.
    pub fn partition(topic: &TopicMetadata, number: PartitionNumber) -> Result<&PartitionMetadata> {
        topic.partitions.get(number.0 as usize).ok_or_else(|| {
            let last = topic.partitions.len().saturating_sub(1);
            let message =
                format!("topic {} has no partition {number}; its partitions are 0 to {last}", topic.name);
            Error::new(Code::UnknownTopic, message)
        })
    }

    /// The state of partitions, by Raft group.
    pub fn describe<'a>(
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

    /// Repeats a request while a partition in its response may be in an election. It returns the last
    /// response.
    pub fn through_election<T>(
        &mut self,
        mut call: impl FnMut(&mut NodeClient) -> Result<T>,
        errors: impl Fn(&T) -> Vec<Code>,
    ) -> Result<T> {
        let mut last = None;
        let _ = with_retries(self.retry_timeout, || match last.insert(call(self)) {
            Ok(response) if errors(response).into_iter().any(is_transient) => {
                Err(Error::new(Code::NotReady, "a partition has no leader"))
            }
            _ => Ok(()),
        });
        last.expect("it was called at least once")
    }

    /// Like [`NodeClient::describe`], but waits through an election.
    pub fn describe_leaders(
        &mut self,
        partitions: &[PartitionMetadata],
    ) -> Result<BTreeMap<RaftGroupId, PartitionDescription>> {
        self.through_election(
            |client| client.describe(partitions),
            |states| states.values().filter_map(|state| state.error).collect(),
        )
    }

    /// The state of one partition. Unlike [`NodeClient::describe`], it waits for a leader.
    pub fn describe_leader(
        &mut self,
        topic: &TopicMetadata,
        number: PartitionNumber,
    ) -> Result<PartitionDescription> {
        let partition = NodeClient::partition(topic, number)?;
        with_retries(self.retry_timeout, || {
            let state = self.describe([partition])?.remove(&partition.group);
            // A leader that lags behind a topic's creation also reports `UnknownTopic`, so the metadata
            // decides.
            if state.as_ref().and_then(|state| state.error).is_some_and(|code| code.kind() == Kind::Invalid)
                && self.topic(&topic.name)?.id != topic.id
            {
                let message =
                    format!("topic {} was deleted and recreated; run the command again", topic.name);
                return Err(Error::new(Code::UnknownTopic, message));
            }
            state.filter(|state| state.error.is_none()).ok_or_else(|| {
                let message = format!("partition {number} of {} is not available yet; try again", topic.name);
                Error::new(Code::NotReady, message)
            })
        })
    }

    /// Looks up an offset of a partition. `None` if no record has a timestamp that late.
    pub fn offset(&mut self, partition: &PartitionMetadata, of: OffsetOf) -> Result<Option<Offset>> {
        Ok(self.call_shard(partition.shard, &ListOffsetsRequest { group: partition.group, of })?.offset)
    }

    /// Waits until the transactions with records before `end` have ended, or until the deadline. Returns the
    /// last stable offset.
    pub fn await_stable(
        &mut self,
        partition: &PartitionMetadata,
        end: Offset,
        deadline: Instant,
    ) -> Result<Offset> {
        const POLL_INTERVAL: Duration = Duration::from_millis(50);
        loop {
            let stable = self.resolve(partition, OffsetSpec::End)?;
            if stable >= end || Instant::now() >= deadline {
                return Ok(stable);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Resolves a command-line position to an offset in a partition.
    pub fn resolve(&mut self, partition: &PartitionMetadata, position: OffsetSpec) -> Result<Offset> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_retried_across_a_leader_change() {
        let mut codes = [Code::NotLeader, Code::NotReady, Code::WrongShard].into_iter();
        let result = with_retries::<()>(RETRY_TIMEOUT, || Err(Error::new(codes.next().unwrap(), "refused")));
        assert_eq!(result.unwrap_err().code, Code::WrongShard);
    }
}
