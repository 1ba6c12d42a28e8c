//! The state, members and assignments of a group, in one form for all three group protocols.

use crate::context::RequestContext;
use flumen_engine::groups::{
    ConsumerGroupDescription, DescribeConsumerGroups, DescribeGroups, DescribeShareGroups,
    assigned_partitions,
};
use flumen_io::IoBackend;
use flumen_model::{PartitionNumber, Result};
use flumen_rpc::single_result;
use flumen_wire::node::{DescribeMembersReply, DescribeMembersRequest, GroupMember};

const REPLY_BYTES_MAX: usize = 1 << 20;

pub(crate) async fn handle<B: IoBackend>(
    context: &RequestContext<B>,
    correlation: u32,
    group: String,
) -> Result<Vec<bytes::Bytes>> {
    Ok(super::reply::<DescribeMembersRequest>(correlation, &describe(context, group).await?))
}

async fn describe<B: IoBackend>(context: &RequestContext<B>, group: String) -> Result<DescribeMembersReply> {
    let router = &context.router;
    let groups = || vec![group.clone()];
    let classic = single_result(router.call_coordinator(DescribeGroups { groups: groups() }).await?)?;
    if let Ok(consumers) =
        single_result(router.call_coordinator(DescribeConsumerGroups { groups: groups() }).await?)
    {
        return Ok(assigned_by_server(context, "consumer", consumers));
    }
    if let Ok(shared) =
        single_result(router.call_coordinator(DescribeShareGroups { groups: groups() }).await?)
    {
        return Ok(assigned_by_server(context, "share", shared.live));
    }
    let members = classic.members.into_iter().map(|member| {
        // Other protocols, such as Kafka Connect's, assign no partitions.
        let assigned =
            assigned_partitions(if &*classic.protocol_type == "consumer" { &member.assignment } else { &[] });
        GroupMember {
            id: member.member.into(),
            instance: member.instance.unwrap_or_default().into(),
            client_id: member.client_id.into(),
            host: member.client_host.into(),
            assignment: assigned
                .into_iter()
                .map(|(topic, numbers)| (topic.into(), ranges(numbers)))
                .collect(),
        }
    });
    Ok(reply(context, [classic.status.name(), "classic", &classic.protocol], members))
}

fn assigned_by_server<B: IoBackend>(
    context: &RequestContext<B>,
    protocol: &str,
    group: ConsumerGroupDescription,
) -> DescribeMembersReply {
    let view = context.shard.view();
    let named = |(topic, numbers)| Some((view.topic_by_id(topic)?.name.to_string(), ranges(numbers)));
    let members = group.members.into_iter().map(|member| GroupMember {
        id: member.member.into(),
        instance: member.instance.unwrap_or_default().into(),
        client_id: member.client_id.into(),
        host: member.client_host.into(),
        assignment: member.assigned.into_iter().filter_map(named).collect(),
    });
    reply(context, [group.status.name(), protocol, &group.assignor], members)
}

fn reply<B: IoBackend>(
    context: &RequestContext<B>,
    names: [&str; 3],
    all: impl ExactSizeIterator<Item = GroupMember>,
) -> DescribeMembersReply {
    let [state, protocol, assignor] = names.map(str::to_owned);
    let count = all.len() as u32;
    let mut bytes = 0;
    let members = all.map_while(|mut member| {
        member
            .assignment
            .retain(|(topic, numbers)| !numbers.is_empty() && context.may_describe(topic, false));
        member.assignment.sort_unstable();
        let texts = member.assignment.iter().flat_map(|(topic, numbers)| [topic, numbers]);
        bytes += texts
            .chain([&member.id, &member.instance, &member.client_id, &member.host])
            .map(|text| 4 + text.len())
            .sum::<usize>();
        (bytes <= REPLY_BYTES_MAX).then_some(member)
    });
    DescribeMembersReply { state, protocol, assignor, count, members: members.collect() }
}

fn ranges(mut numbers: Vec<PartitionNumber>) -> String {
    numbers.sort_unstable();
    let runs = numbers.chunk_by(|one, next| next.0 - one.0 == 1).map(|run| match run {
        [first, .., last] => format!("{}-{}", first.0, last.0),
        _ => run[0].0.to_string(),
    });
    Vec::from_iter(runs).join(", ")
}
