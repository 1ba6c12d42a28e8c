//! A group's state, members and assignments, as `flumen group describe` shows them.

use crate::print::table::{Align, Table};
use crate::print::{self, escape};
use flumen_admin::node_client::NodeClient;
use flumen_model::node::limits::TOPIC_PARTITIONS_MAX;
use flumen_model::{Code, Result};
use flumen_wire::node::{DescribeMembersRequest, GroupMember};
use serde::Serialize;

/// The default stands for a node that does not describe members.
#[derive(Default, Serialize)]
pub(super) struct Membership {
    state: Option<String>,
    protocol: Option<String>,
    assignor: Option<String>,
    member_details: Vec<Member>,
}

#[derive(Serialize)]
struct Member {
    member_id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    assignment: Vec<TopicAssignment>,
}

#[derive(Serialize)]
struct TopicAssignment {
    topic: String,
    partitions: Vec<u32>,
    /// The same partitions as text, such as `0-3, 7`.
    #[serde(skip)]
    ranges: String,
}

impl Membership {
    pub(super) fn fetch(node_client: &mut NodeClient, group: &str) -> Result<Membership> {
        let reply = match node_client.call_node(&DescribeMembersRequest { group: group.to_owned() }) {
            Ok(reply) => reply,
            // The group has just been deleted.
            Err(error) if error.code == Code::UnknownGroup => {
                return Ok(Membership::default());
            }
            Err(error) => return Err(error),
        };
        let listed = reply.members.len();
        if listed < reply.count as usize {
            print::note(&format!("note: only the first {listed} of {} members are described", reply.count));
        }
        Ok(Membership {
            state: Some(reply.state),
            protocol: Some(reply.protocol),
            assignor: non_empty(reply.assignor),
            member_details: reply.members.into_iter().map(Member::from).collect(),
        })
    }

    /// The state and the table of members; `None` if they are unknown.
    pub(super) fn text(&self) -> Option<String> {
        let mut summary = format!("state {}", self.state.as_ref()?);
        if self.member_details.is_empty() {
            return Some(format!("{summary}, no members\n"));
        }
        summary += &format!(", {} protocol", self.protocol.as_ref()?);
        if let Some(assignor) = &self.assignor {
            summary += &format!(", {} assignor", escape::line(assignor));
        }
        let mut table = Table::new(&[
            ("CLIENT ID", Align::Left),
            ("HOST", Align::Left),
            ("INSTANCE ID", Align::Left),
            ("ASSIGNED PARTITIONS", Align::Left),
        ]);
        for member in &self.member_details {
            let topics = member.assignment.iter().map(|one| format!("{} {}", one.topic, one.ranges));
            let cells = [
                member.client_id.clone(),
                member.host.clone(),
                member.instance_id.clone().unwrap_or_default(),
                Vec::from_iter(topics).join("; "),
            ];
            table.row(cells.map(|cell| non_empty(cell).unwrap_or_else(|| "-".to_owned())));
        }
        Some(format!("{summary}\n\n{table}"))
    }
}

impl From<GroupMember> for Member {
    fn from(member: GroupMember) -> Member {
        let assignment = member.assignment.into_iter().map(|(topic, ranges)| TopicAssignment {
            topic,
            partitions: partition_numbers(&ranges),
            ranges,
        });
        Member {
            member_id: member.id,
            instance_id: non_empty(member.instance),
            client_id: member.client_id,
            host: member.host.trim_start_matches('/').to_owned(),
            assignment: assignment.collect(),
        }
    }
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// Expands ranges such as `0-3, 7`.
fn partition_numbers(ranges: &str) -> Vec<u32> {
    let ranges = ranges.split(", ").filter_map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse::<u32>().ok()?..=last.parse().ok()?)
    });
    ranges.flatten().take(TOPIC_PARTITIONS_MAX as usize).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_expand_to_at_most_the_partitions_of_a_topic() {
        assert_eq!(partition_numbers("0-2, 7, 9-10"), [0, 1, 2, 7, 9, 10]);
        assert_eq!(partition_numbers("0-4000000000").len(), TOPIC_PARTITIONS_MAX as usize);
    }
}
