//! Subscriptions and consumer groups: committed offsets, members and readers. Native and Kafka clients share
//! one group coordinator.

use crate::connection::Connection;
use crate::context::RequestContext;
use flumen_access::Resource;
use flumen_engine::groups::{
    CommitOffsets, CommittedOffset, ConsumerHeartbeat, DeleteGroups, DescribeConsumerGroups, DescribeGroups,
    FetchOffsets, ListGroups, assigned_topics,
};
use flumen_engine::offsets;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::node::limits::CONSUMER_SESSION_MS;
use flumen_model::node::topic::check_name;
use flumen_model::security::Operation;
use flumen_model::{Code, Error, Result};
use flumen_rpc::{READER_HEARTBEAT_INTERVAL, ReaderHeartbeat, single_result};
use flumen_wire::*;
use std::rc::Rc;

impl<B: IoBackend> Connection<B> {
    pub(crate) async fn readers(self: &Rc<Self>, request: ReadersRequest) -> Result<ReadersReply> {
        let registration = ReaderHeartbeat {
            subscription: request.subscription,
            reader: self.context.id,
            is_active: request.is_reader,
        };
        if registration.is_active {
            check_name("subscription", &registration.subscription)?;
        }
        let registration = ReaderHeartbeat {
            is_active: registration.is_active && !self.is_reader.replace(true),
            ..registration
        };
        // Without a controller, the members are still worth reporting.
        let readers = self.context.router.call_controller(registration.clone()).await.unwrap_or(0) as u32;
        if registration.is_active {
            drop(
                self.context.shard.backend().spawn(self.clone().keep_reader_registered(registration.clone())),
            );
        }
        let members = members(&self.context, registration.subscription).await?;
        Ok(ReadersReply { is_group: members.is_some(), members: members.unwrap_or_default(), readers })
    }

    async fn keep_reader_registered(self: Rc<Self>, mut registration: ReaderHeartbeat) {
        while registration.is_active {
            if !self.is_closed() {
                let _ =
                    timeout(self.context.shard.backend(), READER_HEARTBEAT_INTERVAL, self.ended.notified())
                        .await;
            }
            let group = Resource::Group(&registration.subscription);
            registration.is_active = !self.is_closed() && self.context.access.allows(Operation::Read, group);
            let _ = self.context.router.call_controller(registration.clone()).await;
        }
    }
}

pub(crate) async fn commit_offsets<B: IoBackend>(
    context: &RequestContext<B>,
    request: CommitAsMemberRequest,
) -> Result<()> {
    context.router.call_coordinator(commit_of(context, request)?).await
}

pub(crate) fn commit_of<B: IoBackend>(
    context: &RequestContext<B>,
    request: CommitAsMemberRequest,
) -> Result<CommitOffsets> {
    let view = context.shard.view();
    let entry = |position: OffsetCommit| {
        let home = view.partition_ref(position.group).ok_or_else(|| {
            let message = format!(
                "unknown partition (Raft group {}); its topic may have been deleted, so refresh metadata",
                position.group
            );
            Error::new(Code::UnknownTopic, message)
        })?;
        Ok(offsets::Entry {
            topic: home.topic,
            partition: home.partition,
            offset: position.offset,
            leader_epoch: i32::try_from(position.leader_epoch).unwrap_or(i32::MAX),
            metadata: position.metadata.into(),
        })
    };
    let entries = request.positions.into_iter().map(entry).collect::<Result<Vec<_>>>()?;
    let commit = CommitOffsets {
        group: request.subscription,
        generation: request.epoch,
        is_native: request.member.is_empty(),
        member: request.member,
        instance: None,

        offsets: entries,
    };
    Ok(commit)
}

pub(crate) async fn fetch_offsets<B: IoBackend>(
    context: &RequestContext<B>,
    request: FetchOffsetsRequest,
) -> Result<FetchOffsetsReply> {
    context.shard.require_controller()?;
    let name = request.subscription;
    let committed =
        context.router.call_coordinator(FetchOffsets { group: name.clone(), partitions: None }).await?;
    if committed.is_empty() {
        // Distinguish a group without committed offsets from one that does not exist.
        let describe = DescribeGroups { groups: vec![name.clone()] };
        single_result(context.router.call_coordinator(describe).await?).map_err(|error| {
            match error.code {
                Code::UnknownGroup => {
                    let message = format!("subscription {name} does not exist; its first commit creates it");
                    Error::new(error.code, message)
                }
                _ => error,
            }
        })?;
    }
    let view = context.shard.view();
    let position = |CommittedOffset { topic, partition, committed: position }| {
        let topic =
            view.topic_by_id(topic).filter(|topic| context.may_describe(topic.name.as_str(), false))?;
        Some(flumen_wire::CommittedOffset {
            group: topic.partition(partition)?.raft_group,
            offset: position.offset,
            leader_epoch: u32::try_from(position.leader_epoch).unwrap_or(0),
            commit_time: position.time,
            metadata: position.metadata.into(),
        })
    };
    Ok(FetchOffsetsReply { positions: committed.into_iter().filter_map(position).collect() })
}

pub(crate) fn describe_assigned_topics<B: IoBackend>(
    context: &RequestContext<B>,
    group: &str,
) -> node::AssignedTopicsReply {
    let view = context.shard.view();
    let assigned = context.shard.group_coordinator().and_then(|coordinator| {
        coordinator
            .offsets
            .with(|offsets| Some(assigned_topics(offsets.subscription(group)?.generation()?, &view)))
    });
    let topics = assigned.into_iter().flatten().filter_map(|id| view.topic_by_id(id));
    let visible = topics.filter(|topic| context.may_describe(topic.name.as_str(), false));
    node::AssignedTopicsReply { topics: visible.map(|topic| topic.id).collect() }
}

pub(crate) async fn list_subscriptions<B: IoBackend>(
    context: &RequestContext<B>,
) -> Result<ListSubscriptionsReply> {
    context.shard.require_controller()?;
    let groups = context.router.call_coordinator(ListGroups).await?;
    let may_describe = |resource: Resource<'_>| context.access.allows(Operation::Describe, resource);
    let mut names: Vec<String> = groups.into_iter().map(|one| one.group.into()).collect();
    if !may_describe(Resource::Cluster) {
        names.retain(|name| may_describe(Resource::Group(name)));
    }
    Ok(ListSubscriptionsReply { names })
}

pub(crate) async fn heartbeat<B: IoBackend>(
    context: &RequestContext<B>,
    request: HeartbeatRequest,
) -> Result<HeartbeatReply> {
    let heartbeat = ConsumerHeartbeat {
        group: request.subscription,
        member: request.member,
        epoch: request.epoch,
        instance: None,
        client_id: request.client_id,
        client_host: format!("/{}", context.peer.ip()),
        rebalance_timeout_ms: Some(CONSUMER_SESSION_MS),
        topics: Some(request.topics),
        pattern: None,
        assignor: None,
        owned: Some(request.owned.into_iter().map(|(topic, number)| (topic, vec![number])).collect()),
    };
    let response = context.router.call_coordinator(heartbeat).await?;
    let view = context.shard.view();
    // A topic that this node does not know yet is included in a later heartbeat response.
    let named = |(id, partitions)| {
        Some(AssignedTopic { name: view.topic_by_id(id)?.name.as_str().to_owned(), id, partitions })
    };
    let assigned = response.assigned.into_iter().flatten().filter_map(named).collect();
    Ok(HeartbeatReply {
        epoch: response.epoch,
        again_ms: response.heartbeat_interval_ms.unsigned_abs(),
        assigned,
    })
}

/// The client id and host of each member. `None` if the name has never been used by a consumer group.
async fn members<B: IoBackend>(
    context: &RequestContext<B>,
    name: String,
) -> Result<Option<Vec<(String, String)>>> {
    let groups = vec![name];
    let client_and_host = |id: &str, host: &str| (id.to_owned(), host.trim_start_matches('/').to_owned());
    if let Ok(group) = single_result(
        context.router.call_coordinator(DescribeConsumerGroups { groups: groups.clone() }).await?,
    ) {
        return Ok(Some(
            group.members.iter().map(|one| client_and_host(&one.client_id, &one.client_host)).collect(),
        ));
    }
    let classic = single_result(context.router.call_coordinator(DescribeGroups { groups }).await?);
    let classic = classic.ok().filter(|group| !group.protocol_type.is_empty());
    Ok(classic.map(|group| {
        group.members.iter().map(|one| client_and_host(&one.client_id, &one.client_host)).collect()
    }))
}

pub(super) async fn delete_subscription<B: IoBackend>(
    context: &RequestContext<B>,
    request: &DeleteSubscriptionRequest,
) -> Result<()> {
    // Equivalent to deleting the consumer group of that name, so it fails while the group has
    // members.
    let delete = DeleteGroups { groups: vec![request.subscription.clone()] };
    context.router.call_coordinator(delete).await?.into_iter().collect::<Result<()>>()?;
    context.access.audit("delete group", &request.subscription);
    Ok(())
}
