//! Request dispatch of the group coordinator.

use super::GroupCoordinator;
use crate::groups::{Answer, Ask, GroupRequest};
use crate::offsets::Subscription;
use crate::shard::shutting_down;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result};

impl<B: IoBackend> GroupCoordinator<B> {
    /// Handles a typed consumer group request.
    ///
    /// # Errors
    /// The request's own errors, and [`Code::NotReady`] or [`Code::Closed`] while the node starts or shuts
    /// down.
    pub async fn request<Q: GroupRequest>(&self, request: Q) -> Result<Q::Response> {
        self.handle_request(request.into()).await.map(Q::from_response)
    }

    /// Handles a consumer group request from any core or node.
    ///
    /// # Errors
    /// As [`GroupCoordinator::request`].
    pub async fn handle_request(&self, request: Ask) -> Result<Answer> {
        // Corrupt offsets are never served, and membership is stored in the same log.
        let term = self.offsets.check_serving()?;
        if self.term.get() != Some(term) {
            let message = "the group coordinator is loading or shutting down; retry";
            return Err(Error::new(Code::NotReady, message));
        }
        self.evict_stale_queue_owners();
        let now = self.now();
        self.groups.borrow_mut().set_metadata(self.shard().view());
        self.shares.sweep(now.mono);
        self.check_kind(&request)?;
        Ok(match request {
            Ask::JoinGroup(request) => {
                let (call, receiver) = self.register_call();
                let id_bits = self.random_member_id();
                self.offsets.with(|offsets| {
                    let stored = offsets.subscription(&request.group).and_then(Subscription::generation);
                    self.groups.borrow_mut().join(now, call, request, id_bits, stored);
                });
                self.apply_effects();
                receiver.receive().await.ok_or_else(shutting_down)??
            }
            Ask::SyncGroup(request) => {
                let (call, receiver) = self.register_call();
                self.groups.borrow_mut().sync(now, call, request);
                self.apply_effects();
                receiver.receive().await.ok_or_else(shutting_down)??
            }
            Ask::Heartbeat(request) => Answer::Heartbeat(self.groups.borrow_mut().heartbeat(now, &request)?),
            Ask::LeaveGroup(request) => {
                let responses = self.groups.borrow_mut().leave(now, request);
                self.apply_effects();
                Answer::LeaveGroup(responses?)
            }
            Ask::CommitOffsets(request) => Answer::CommitOffsets(self.commit_offsets(request).await?),
            Ask::FetchOffsets(request) => Answer::FetchOffsets(self.fetch_offsets(&request).await?),
            Ask::ListGroups(_) => Answer::ListGroups(self.list_groups()),
            Ask::DescribeGroups(request) => {
                let groups = request.groups.iter().map(|group| self.describe_group(group));
                Answer::DescribeGroups(groups.collect())
            }
            Ask::DeleteGroups(request) => {
                let mut responses = Vec::with_capacity(request.groups.len());
                for group in &request.groups {
                    responses.push(self.delete_group(group).await);
                }
                Answer::DeleteGroups(responses)
            }
            Ask::DeleteOffsets(request) => Answer::DeleteOffsets(self.delete_offsets(request).await?),
            Ask::ConsumerHeartbeat(request) => self.handle_consumer_heartbeat(now, request).await?,
            Ask::ListConsumerGroups(_) => Answer::ListConsumerGroups(self.list_consumer_groups()),
            Ask::DescribeConsumerGroups(request) => {
                Answer::DescribeConsumerGroups(self.describe_consumer_groups(&request))
            }
            Ask::ShareHeartbeat(request) => {
                Answer::ShareHeartbeat(self.handle_share_heartbeat(request).await?)
            }
            Ask::DescribeShareGroups(request) => {
                let groups = request.groups.iter().map(|group| self.describe_share_group(group, now.mono));
                Answer::DescribeShareGroups(groups.collect())
            }
            Ask::AlterShareGroup(request) => Answer::AlterShareGroup(self.alter_share_group(request).await?),
            Ask::ClearOffsets(request) => Answer::ClearOffsets(self.clear_offsets(request).await?),
            Ask::AlterGroupSettings(request) => {
                Answer::AlterGroupSettings(self.alter_group_settings(request).await?)
            }
            Ask::ListGroupSettings(request) => Answer::ListGroupSettings(self.list_group_settings(&request)),
        })
    }
}
