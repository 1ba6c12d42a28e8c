//! The coordinator's handlers for groups with server-side assignment (KIP-848): heartbeats and admin
//! requests.

use super::GroupCoordinator;
use crate::groups::{
    ConsumerGroupDescription, ConsumerHeartbeat, ConsumerStatus, DescribeConsumerGroups, GroupRequest,
    HeartbeatResponse, Now,
};
use crate::offsets::Subscription;
use crate::shard::shutting_down;
use flumen_io::IoBackend;
use flumen_model::Result;
use std::net::IpAddr;

impl<B: IoBackend> GroupCoordinator<B> {
    /// Responds to a heartbeat once its effect is durable. Most heartbeats change nothing and do not wait.
    pub(super) async fn handle_consumer_heartbeat(
        &self,
        now: Now,
        request: ConsumerHeartbeat,
        client: Option<(&str, IpAddr)>,
    ) -> Result<HeartbeatResponse> {
        let (call, receiver) = self.register_call();
        let id_bits = self.random_member_id();
        self.offsets.with(|offsets| {
            let stored = offsets.subscription(&request.group).and_then(Subscription::generation);
            let mut coordinator = self.groups.borrow_mut();
            coordinator.set_group_settings(offsets.group_settings().clone());
            coordinator.consumer_heartbeat(now, call, request, client, id_bits, stored);
        });
        self.apply_effects();
        receiver.receive().await.ok_or_else(shutting_down)?.map(ConsumerHeartbeat::from_response)
    }

    pub(super) fn list_consumer_groups(&self) -> Vec<(Box<str>, ConsumerStatus)> {
        let live = self.groups.borrow();
        // A group that is not durable yet is listed a moment later.
        self.offsets.with(|offsets| {
            let groups = offsets.subscriptions().filter_map(|(name, group)| {
                let status = live.consumer_status(name.as_str(), group.generation())?;
                Some((name.as_str().into(), status))
            });
            groups.collect()
        })
    }

    pub(super) fn describe_consumer_groups(
        &self,
        request: &DescribeConsumerGroups,
    ) -> Vec<Result<ConsumerGroupDescription>> {
        let live = self.groups.borrow();
        self.offsets.with(|offsets| {
            let describe = |group: &String| {
                let last = offsets.subscription(group).and_then(Subscription::generation);
                live.describe_consumers(group, last)
            };
            request.groups.iter().map(describe).collect()
        })
    }
}
