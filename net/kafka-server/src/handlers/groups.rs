//! Handlers for the classic consumer group protocol. They translate requests for the group coordinator, which
//! manages membership and rebalances.

use super::bounded::{Repeats, SLICE};
use crate::context::RequestContext;
use crate::handlers::{code_of, text};
use crate::kafka_code;
use bytes::Bytes;
use flumen_access::Resource;
use flumen_engine::groups::{
    self, ConsumerStatus, GroupListing, GroupRequest, GroupStatus, JoinGroup, JoinResponse, Joined,
    LeaveGroup, LeavingMember, Protocol, SyncGroup,
};
use flumen_io::IoBackend;
use flumen_kafka::client::Encodable;
use flumen_kafka::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use flumen_kafka::messages::join_group_response::JoinGroupResponseMember;
use flumen_kafka::messages::leave_group_response::MemberResponse;
use flumen_kafka::messages::list_groups_response::ListedGroup;
use flumen_kafka::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, GroupId, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest,
    ListGroupsResponse, SyncGroupRequest, SyncGroupResponse,
};
use flumen_kafka::{Api, EncodedList, Header, StrBytes, codes};
use flumen_model::{Code, Result};
use std::collections::{BTreeMap, BTreeSet};

/// `GroupType` names. A member computes the assignment of a classic group, the coordinator that of a consumer
/// group.
const CLASSIC: &str = "classic";
const CONSUMER: &str = "consumer";

pub(super) fn owned(text: &StrBytes) -> String {
    text.as_str().to_owned()
}

pub(super) fn owned_option(text: &Option<StrBytes>) -> Option<String> {
    text.as_ref().map(owned)
}

pub(super) fn shared(text: &Option<Box<str>>) -> Option<StrBytes> {
    text.as_ref().map(|text| self::text(&**text))
}

/// Sends a member's request to the coordinator. A rebalance may hold it for minutes, so the right on the
/// group is checked before and after.
async fn call_as_member<B: IoBackend, Q: GroupRequest>(
    context: &RequestContext<B>,
    api: Api,
    group: &str,
    request: Q,
) -> Result<Q::Response> {
    let rights = context.access.version();
    context.authorize_group(api, group)?;
    let response = context.router().call_coordinator(request).await;
    if context.access.version() != rights {
        context.authorize_group(api, group)?;
    }
    response
}

/// Responds once all members of the generation have joined.
pub(super) async fn join_group<B: IoBackend>(
    context: &RequestContext<B>,
    request: JoinGroupRequest,
    version: i16,
) -> JoinGroupResponse {
    let protocol = |protocol: flumen_kafka::messages::join_group_request::JoinGroupRequestProtocol| {
        Protocol { name: protocol.name.as_str().into(), metadata: Bytes::copy_from_slice(&protocol.metadata) }
    };
    let coordinator_request = JoinGroup {
        group: owned(&request.group_id),
        member: owned(&request.member_id),
        instance: owned_option(&request.group_instance_id),
        client_id: context.client_id.borrow().clone(),
        client_host: format!("/{}", context.peer.ip()),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: match version {
            0 => request.session_timeout_ms,
            _ => request.rebalance_timeout_ms,
        },
        protocol_type: owned(&request.protocol_type),
        protocols: request.protocols.into_iter().map(protocol).collect(),
        requires_member_id: version >= 4,
        may_skip_assignment: version >= 9,
    };
    let refused = JoinGroupResponse::default()
        .with_generation_id(-1)
        .with_protocol_name((version < 7).then(StrBytes::new))
        .with_member_id(request.member_id);
    match call_as_member(context, Api::JoinGroup, &request.group_id, coordinator_request).await {
        Ok(JoinResponse::Joined(joined)) => joined_response(joined),
        Ok(JoinResponse::MemberIdRequired(member)) => {
            refused.with_error_code(codes::MEMBER_ID_REQUIRED).with_member_id(text(member))
        }
        Err(error) => refused.with_error_code(kafka_code(Api::JoinGroup, &error)),
    }
}

/// Responds once the group leader's assignment is durable.
pub(super) async fn sync_group<B: IoBackend>(
    context: &RequestContext<B>,
    request: SyncGroupRequest,
    _version: i16,
) -> SyncGroupResponse {
    let assigned = request.assignments.iter();
    let coordinator_request = SyncGroup {
        group: owned(&request.group_id),
        generation: request.generation_id,
        member: owned(&request.member_id),
        instance: owned_option(&request.group_instance_id),
        protocol_type: owned_option(&request.protocol_type),
        protocol: owned_option(&request.protocol_name),
        assignments: assigned
            .map(|one| (owned(&one.member_id), Bytes::copy_from_slice(&one.assignment)))
            .collect(),
    };
    match call_as_member(context, Api::SyncGroup, &request.group_id, coordinator_request).await {
        Ok(synced) => SyncGroupResponse::default()
            .with_protocol_type(Some(text(synced.protocol_type)))
            .with_protocol_name(Some(text(synced.protocol)))
            .with_assignment(synced.assignment),
        Err(error) => SyncGroupResponse::default().with_error_code(kafka_code(Api::SyncGroup, &error)),
    }
}

pub(super) async fn heartbeat<B: IoBackend>(
    context: &RequestContext<B>,
    request: HeartbeatRequest,
    _version: i16,
) -> HeartbeatResponse {
    let coordinator_request = groups::Heartbeat {
        group: owned(&request.group_id),
        generation: request.generation_id,
        member: owned(&request.member_id),
        instance: owned_option(&request.group_instance_id),
    };
    let result = call_as_member(context, Api::Heartbeat, &request.group_id, coordinator_request).await;
    HeartbeatResponse::default().with_error_code(code_of(Api::Heartbeat, &result))
}

pub(super) async fn leave_group<B: IoBackend>(
    context: &RequestContext<B>,
    request: LeaveGroupRequest,
    version: i16,
) -> LeaveGroupResponse {
    let leaves = |member: &StrBytes, instance: &Option<StrBytes>| LeavingMember {
        member: owned(member),
        instance: owned_option(instance),
    };
    let members = match version < 3 {
        true => vec![leaves(&request.member_id, &None)],
        false => {
            let named = request.members.iter();
            named.map(|one| leaves(&one.member_id, &one.group_instance_id)).collect()
        }
    };
    let leave = LeaveGroup { group: owned(&request.group_id), members };
    let left = call_as_member(context, Api::LeaveGroup, &request.group_id, leave).await;
    let response = LeaveGroupResponse::default();
    match left {
        Err(error) => response.with_error_code(kafka_code(Api::LeaveGroup, &error)),
        Ok(left) if version < 3 => {
            let code = |left| code_of(Api::LeaveGroup, left);
            response.with_error_code(left.first().map_or(codes::NONE, code))
        }
        Ok(left) => {
            let members = request.members.into_iter().zip(left).map(|(member, left)| {
                MemberResponse::default()
                    .with_member_id(member.member_id)
                    .with_group_instance_id(member.group_instance_id)
                    .with_error_code(code_of(Api::LeaveGroup, &left))
            });
            response.with_members(members.collect())
        }
    }
}

pub(super) async fn list_groups<B: IoBackend>(
    context: &RequestContext<B>,
    request: ListGroupsRequest,
    _version: i16,
) -> ListGroupsResponse {
    // State and type filters are case-insensitive, as in Kafka.
    let fits = |filter: &[StrBytes], word: &str| {
        filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(word))
    };
    let response = ListGroupsResponse::default();
    // Clients list all groups by asking every broker for those that it coordinates. Without a coordinator
    // the response must be an error, not an empty list.
    let coordinator = context.brokers().coordinator().map(|broker| broker.id);
    let is_elsewhere = coordinator.is_some_and(|id| id != context.setup.own().id);
    if is_elsewhere {
        return response;
    }
    let (listed, consumers) = match list_all(context).await {
        Err(error) => return response.with_error_code(kafka_code(Api::ListGroups, &error)),
        Ok(all) => all,
    };
    // Cache the result: the filters may be long, and there are few distinct states and types.
    let mut verdicts = BTreeMap::new();
    let sees_all = context.has_cluster_right(Api::ListGroups);
    let visible = listed.into_iter().filter(|group| sees_all || context.may_describe_group(&group.group));
    let groups = visible.filter_map(|group| {
        let (state, kind) = match consumers.get(&group.group) {
            Some(status) => (status.name(), CONSUMER),
            None if &*group.protocol_type == groups::SHARE => (group.status.name(), groups::SHARE),
            None => (group.status.name(), CLASSIC),
        };
        let is_wanted = *verdicts
            .entry((state, kind))
            .or_insert_with(|| fits(&request.states_filter, state) && fits(&request.types_filter, kind));
        let listed = ListedGroup::default()
            .with_group_id(GroupId(text(group.group)))
            .with_protocol_type(text(group.protocol_type))
            .with_group_state(StrBytes::from_static_str(state))
            .with_group_type(StrBytes::from_static_str(kind));
        is_wanted.then_some(listed)
    });
    response.with_groups(groups.collect())
}

/// All groups, and the state of those that use the consumer protocol (KIP-848).
async fn list_all<B: IoBackend>(
    context: &RequestContext<B>,
) -> Result<(Vec<GroupListing>, BTreeMap<Box<str>, ConsumerStatus>)> {
    let listed = context.router().call_coordinator(groups::ListGroups).await?;
    let consumers = context.router().call_coordinator(groups::ListConsumerGroups).await?;
    Ok((listed, consumers.into_iter().collect()))
}

pub(super) async fn describe_groups<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeGroupsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let entry = |id: GroupId, described| {
        let operations = group_operations(context, &id, &described, request.include_authorized_operations);
        described_group(described, header.version).with_group_id(id).with_authorized_operations(operations)
    };
    let groups =
        describe_each(context, header, &request.groups, |groups| groups::DescribeGroups { groups }, entry)
            .await;
    groups.finish(|groups| DescribeGroupsResponse::default().with_groups(groups))
}

/// The authorized operations for a group's description. They are omitted if the client may not see it.
pub(super) fn group_operations<B: IoBackend, D>(
    context: &RequestContext<B>,
    group: &str,
    described: &Result<D>,
    is_requested: bool,
) -> i32 {
    let denials = [Code::GroupAuthorizationFailed, Code::TopicAuthorizationFailed];
    let is_denied = described.as_ref().is_err_and(|error| denials.contains(&error.code));
    context.operations_on(Resource::Group(group), is_requested && !is_denied)
}

/// Requests the descriptions of groups from the coordinator a slice at a time, and encodes an entry for each.
pub(super) async fn describe_each<
    B: IoBackend,
    D: Clone,
    Q: GroupRequest<Response = Vec<Result<D>>>,
    T: Encodable + Default,
>(
    context: &RequestContext<B>,
    header: Header,
    ids: &[GroupId],
    request: fn(Vec<String>) -> Q,
    entry: impl Fn(GroupId, Result<D>) -> T,
) -> EncodedList<T> {
    let mut list = EncodedList::new(header);
    let mut repeats = Repeats::new();
    for ids in ids.chunks(SLICE) {
        let mut distinct: BTreeSet<&GroupId> = ids.iter().filter(|id| repeats.allows(id)).collect();
        let denied: BTreeMap<&GroupId, Result<D>> = distinct
            .iter()
            .filter_map(|id| Some((*id, Err(context.authorize_group(header.api, id).err()?))))
            .collect();
        distinct.retain(|id| !denied.contains_key(id));
        let described = match distinct.len() {
            0 => Vec::new(),
            count => (context
                .router()
                .call_coordinator(request(distinct.iter().map(|id| owned(id)).collect()))
                .await)
                .unwrap_or_else(|error| vec![Err(error); count]),
        };
        let described: BTreeMap<&GroupId, Result<D>> =
            distinct.into_iter().zip(described).chain(denied).collect();
        for id in ids {
            let Some(group) = described.get(id).filter(|_| repeats.allows(&id)) else { continue };
            let bytes = list.push(&entry(id.clone(), group.clone()));
            if group.is_ok() {
                repeats.record(id, bytes);
            }
        }
        context.server.backend().yield_now().await;
    }
    list
}

fn joined_response(joined: Joined) -> JoinGroupResponse {
    let members = joined.members.iter().map(|member| {
        JoinGroupResponseMember::default()
            .with_member_id(text(&*member.member))
            .with_group_instance_id(shared(&member.instance))
            .with_metadata(member.metadata.clone())
    });
    JoinGroupResponse::default()
        .with_generation_id(joined.generation)
        .with_protocol_type(Some(text(joined.protocol_type)))
        .with_protocol_name(Some(text(joined.protocol)))
        .with_leader(text(joined.leader))
        .with_skip_assignment(joined.skip_assignment)
        .with_member_id(text(joined.member))
        .with_members(members.collect())
}

/// Before version 6, an unknown group is reported as *Dead* without an error (KIP-1043).
fn described_group(described: Result<groups::GroupDescription>, version: i16) -> DescribedGroup {
    let dead =
        DescribedGroup::default().with_group_state(StrBytes::from_static_str(GroupStatus::Dead.name()));
    let group = match described {
        Ok(group) => group,
        Err(error) if error.code == Code::UnknownGroup && version < 6 => return dead,
        Err(error) if version < 6 => return dead.with_error_code(kafka_code(Api::DescribeGroups, &error)),
        Err(error) => {
            return dead
                .with_error_code(kafka_code(Api::DescribeGroups, &error))
                .with_error_message(Some(text(error.message)));
        }
    };
    let members = group.members.iter().map(|member| {
        DescribedGroupMember::default()
            .with_member_id(text(&*member.member))
            .with_group_instance_id(shared(&member.instance))
            .with_client_id(text(&*member.client_id))
            .with_client_host(text(&*member.client_host))
            .with_member_metadata(member.metadata.clone())
            .with_member_assignment(member.assignment.clone())
    });
    DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(group.status.name()))
        .with_protocol_type(text(group.protocol_type))
        .with_protocol_data(text(group.protocol))
        .with_members(members.collect())
}
