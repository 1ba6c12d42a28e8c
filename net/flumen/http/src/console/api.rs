//! The data of each console page, with the right that it needs. Only the console's own scripts use these
//! responses.

use super::viewer::Viewer;
use super::{Console, inventory, records};
use crate::probe::Probe;
use flumen_access::Resource::{Cluster, Group, Topic};
use flumen_admin::health::partitions::PartitionViews;
use flumen_admin::jobs::{self, ListLimits};
use flumen_admin::mirrors;
use flumen_admin::node_client::NodeClient;
use flumen_engine::health::PartitionStatus;
use flumen_mirror::api::Operation;
use flumen_model::node::topic::check_name;
use flumen_model::security::Operation::{Describe, DescribeConfigs, Read};
use flumen_model::{Code, Error, Result};
use flumen_wire::node::{DescribeMembersRequest, ScanJobsRequest};
use flumen_wire::{MetadataRequest, ReplicasRequest, TopicMetadata};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The topics and clients on the overview.
const BUSIEST: usize = 5;
/// The points of a lag plot in the list of groups.
const SPARKLINE_POINTS: usize = 30;
/// The list of a queue's jobs reads its log at each refresh, so it ends early.
const JOBS_MAX: usize = 1_000;
const JOBS_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
struct Named {
    name: String,
}

pub(super) struct Api<'a> {
    pub(super) console: &'a Console,
    pub(super) probe: &'a Probe,
    pub(super) viewer: &'a Viewer,
}

fn parse<'a, T: Deserialize<'a>>(query: &'a str) -> Result<T> {
    serde_urlencoded::from_str(query)
        .map_err(|error| Error::new(Code::InvalidRequest, format!("invalid query: {error}")))
}

impl Api<'_> {
    /// Blocks.
    pub(super) fn handle(&self, path: &str, query: &str) -> Result<Value> {
        let Api { console, probe, viewer } = self;
        let name = || parse::<Named>(query).map(|query| query.name);
        console.cluster.touch(probe);
        console.groups.touch(probe);
        match path {
            "api/session" => Ok(json!({
                "user": probe.security.as_ref().map(|_| viewer.principal()),
                "version": env!("CARGO_PKG_VERSION"),
                "sees_cluster": viewer.may(Describe, Cluster),
            })),
            "api/cluster" => self.cluster(),
            "api/clients" => {
                viewer.require(Describe, Cluster)?;
                let overview = &console.cluster.latest()?.overview;
                Ok(json!({ "clients": overview.clients, "nodes_missing": overview.nodes_missing() }))
            }
            "api/topics" => {
                let overview = &console.cluster.latest()?.overview;
                let topics = Vec::from_iter(
                    overview.topics.iter().filter(|topic| viewer.may_list(Topic(&topic.name))),
                );
                Ok(json!({ "topics": topics, "nodes_missing": overview.nodes_missing() }))
            }
            "api/topic" => self.topic(&name()?),
            "api/records" => {
                let name = name()?;
                let query = parse(query)?;
                viewer.require(Read, Topic(&name))?;
                self.with_topic(&name, |client, topic| {
                    records::read(client, &topic, &query, &self.console.decoder)
                })
            }
            "api/jobs" => self.jobs(&name()?),
            "api/nodes" => {
                viewer.require(Describe, Cluster)?;
                Ok(inventory::nodes(console, &console.cluster.latest()?.sample, probe))
            }
            "api/transactions" => {
                console.pool.with(probe, |client| inventory::open_transactions(client, viewer))
            }
            "api/access" if probe.security.is_none() => Ok(json!({})),
            "api/access" => {
                viewer.require(Describe, Cluster)?;
                console.pool.with(probe, inventory::users_and_acls)
            }
            "api/mirrors" => self.mirrors(&Operation::List),
            "api/mirror" => self.mirrors(&Operation::Status { name: name()? }),
            "api/groups" => self.groups(None),
            "api/group" => self.groups(Some(&name()?)),
            _ => Err(Error::new(Code::InvalidRequest, "the console has no such path")),
        }
    }

    /// The whole value of one record. Blocks.
    pub(super) fn value(&self, query: &str) -> Result<Vec<u8>> {
        let Named { name } = parse(query)?;
        let place = parse(query)?;
        self.viewer.require(Read, Topic(&name))?;
        self.with_topic(&name, |client, topic| records::value(client, &topic, &place, &self.console.decoder))
    }

    fn cluster(&self) -> Result<Value> {
        self.viewer.require(Describe, Cluster)?;
        let state = self.console.cluster.latest()?;
        let cluster = &state.sample.cluster;
        let overview = &state.overview;
        let mut degraded =
            Vec::from_iter(overview.topics.iter().filter(|topic| topic.status > PartitionStatus::Unknown));
        degraded.sort_by_key(|topic| (std::cmp::Reverse(topic.status), &topic.name));
        let warnings = cluster.warnings().into_iter().chain(cluster.single_replica_warning());
        Ok(json!({
            "status": cluster,
            "problems": overview.problems,
            "warnings": Vec::from_iter(warnings),
            "degraded": degraded[..degraded.len().min(BUSIEST)],
            "nodes": overview.nodes,
            "nodes_missing": overview.nodes_missing(),
            "settings": overview.settings,
            "history": state.history,
            "topics": Vec::from_iter(overview.topics.iter().take(BUSIEST)),
            "clients": Vec::from_iter(overview.clients.iter().take(BUSIEST)),
        }))
    }

    fn jobs(&self, queue: &str) -> Result<Value> {
        self.viewer.require(Read, Topic(queue))?;
        self.with_topic(queue, |client, topic| {
            let scans = topic.partitions.iter().map(|one| ScanJobsRequest::of(one.group, None));
            let limits =
                ListLimits { states: &[], jobs_max: JOBS_MAX, deadline: Some(Instant::now() + JOBS_TIMEOUT) };
            Ok(json!(jobs::list(client, scans.enumerate().collect(), &limits)?))
        })
    }

    fn mirrors(&self, operation: &Operation) -> Result<Value> {
        self.viewer.require(Describe, Cluster)?;
        self.console.pool.with(self.probe, |client| Ok(json!(mirrors::call(client, operation)?.mirrors)))
    }

    /// Unlike [`NodeClient::topic`], it does not suggest other names, which the viewer may have no right to
    /// see.
    fn with_topic<T>(
        &self,
        name: &str,
        work: impl FnOnce(&mut NodeClient, TopicMetadata) -> Result<T>,
    ) -> Result<T> {
        check_name("topic", name)?;
        self.console.pool.with(self.probe, |client| {
            let found = client.call(&MetadataRequest { topics: vec![name.to_owned()] })?.topics.pop();
            work(
                client,
                found
                    .ok_or_else(|| Error::new(Code::UnknownTopic, format!("topic {name} does not exist")))?,
            )
        })
    }

    fn topic(&self, name: &str) -> Result<Value> {
        self.viewer.require(Describe, Topic(name))?;
        self.with_topic(name, |client, topic| {
            let tiering = flumen_admin::tiering::reports(client, &topic)?;
            let views = PartitionViews::fetch(client, std::slice::from_ref(&topic))?;
            let replicas = client.call_node(&ReplicasRequest { topic: topic.name })?.partitions;
            let partitions = topic.partitions.iter().enumerate().map(|(number, partition)| {
                let view = views.of(partition.group);
                let placed = replicas.get(number);
                let state = view.description.as_ref();
                let nodes =
                    placed.map_or(vec![1], |placed| placed.wanted.iter().map(|(node, _)| node.0).collect());
                json!({
                    "partition": number,
                    "health": view.status,
                    "isr": view.isr,
                    "offline": view.offline_replicas,
                    "leader": placed.map_or(Some(1), |placed| placed.leader.map(|node| node.0)),
                    "replicas": nodes,
                    "log_start": state.map(|state| state.log_start.0),
                    "high_watermark": state.map(|state| state.high_watermark.0),
                    "bytes": state.map(|state| state.bytes),
                })
            });
            let mirror = mirrors::call(client, &Operation::Topic { name: name.to_owned() })?
                .mirrors
                .pop()
                .map(|mirror| mirror.name);
            let partitions = Value::from_iter(partitions);
            let cluster = self.console.cluster.latest()?;
            let settings = self
                .viewer
                .may(DescribeConfigs, Topic(name))
                .then(|| inventory::settings(self.console, &topic.settings));
            Ok(json!({
                "partitions": partitions,
                "mirror": mirror,
                "tiering": tiering,
                "load": cluster.overview.topics.iter().find(|row| row.name == name),
                "nodes_missing": cluster.overview.nodes_missing(),
                "settings": settings,
                "groups": self.groups_of(name),
            }))
        })
    }

    /// The groups that read a topic; `None` while they are unknown. The topic's page does not wait for a
    /// coordinator.
    fn groups_of(&self, topic: &str) -> Option<Value> {
        let state = self.console.groups.current()?;
        let groups = state
            .groups
            .iter()
            .map(|(group, _)| group)
            .filter(|group| group.topics.contains(topic) && self.viewer.may_list(Group(&group.name)));
        let rows = groups.map(|group| {
            let lag = group.lag_by_topic.get(topic).filter(|_| group.lag_known);
            json!({ "name": group.name, "consumers": group.members + group.readers as usize, "lag": lag })
        });
        Some(rows.collect())
    }

    /// A group's lag covers all of its topics, so the viewer must see those too.
    fn groups(&self, only: Option<&str>) -> Result<Value> {
        let state = self.console.groups.latest()?;
        let viewer = self.viewer;
        let mut visible = state.groups.iter().filter(|(group, _)| {
            viewer.may_list(Group(&group.name))
                && group.topics.iter().all(|topic| viewer.may_list(Topic(topic)))
        });
        if let Some(name) = only {
            viewer.require(Describe, Group(name))?;
            let unknown = || {
                Error::new(
                    Code::UnknownGroup,
                    "the group does not exist, or you may not describe all of its topics",
                )
            };
            let (group, history) = visible.find(|(group, _)| group.name == name).ok_or_else(unknown)?;
            let slowest =
                Vec::from_iter(group.slowest.iter().filter(|one| viewer.may(Describe, Topic(&one.topic))));
            let request = DescribeMembersRequest { group: name.to_owned() };
            let live = inventory::members(
                self.console.pool.with(self.probe, |client| client.call_node(&request))?,
                viewer,
            );
            return Ok(json!({ "group": group, "history": history, "slowest": slowest, "live": live }));
        }
        let rows = visible.map(|(group, history)| {
            let points = history.iter().step_by(history.len().div_ceil(SPARKLINE_POINTS));
            json!({ "group": group, "history": Vec::from_iter(points) })
        });
        Ok(json!({ "groups": Value::from_iter(rows), "is_truncated": state.is_truncated }))
    }
}
