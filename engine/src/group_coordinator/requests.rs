//! Request dispatch of the group coordinator.

use super::GroupCoordinator;
use crate::groups::{
    AnyGroupRequest, AnyGroupResponse, AuthenticatedHeartbeat, GroupRequest, JoinGroup, Now,
};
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

    /// Returns the Raft term in which this node is the active coordinator.
    ///
    /// # Errors
    /// Another node is the coordinator, or none is.
    pub fn check_active(&self) -> Result<u32> {
        // Corrupt offsets are never served, and membership is stored in the same log.
        let term = self.offsets.check_serving()?;
        if self.term.get() != Some(term) {
            let message = "the group coordinator is loading or shutting down; retry";
            return Err(Error::new(Code::NotReady, message));
        }
        Ok(term.0)
    }

    /// Handles a consumer group request from any core or node.
    ///
    /// # Errors
    /// As [`GroupCoordinator::request`].
    pub async fn handle_request(&self, request: AnyGroupRequest) -> Result<AnyGroupResponse> {
        use {AnyGroupRequest as Request, AnyGroupResponse as Response};
        self.check_active()?;
        self.evict_stale_queue_owners();
        let now = self.now();
        self.groups.borrow_mut().set_metadata(self.shard().view());
        self.shares.sweep(now.mono);
        self.check_kind(&request)?;
        Ok(match request {
            Request::JoinGroup(request) => self.join_group(now, request).await?,
            Request::SyncGroup(request) => {
                let (call, receiver) = self.register_call();
                self.groups.borrow_mut().sync(now, call, request);
                self.apply_effects();
                receiver.receive().await.ok_or_else(shutting_down)??
            }
            Request::Heartbeat(request) => {
                Response::Heartbeat(self.groups.borrow_mut().heartbeat(now, &request)?)
            }
            Request::LeaveGroup(request) => {
                let responses = self.groups.borrow_mut().leave(now, request);
                self.apply_effects();
                Response::LeaveGroup(responses?)
            }
            Request::CommitOffsets(request) => Response::CommitOffsets(self.commit_offsets(request).await?),
            Request::FetchOffsets(request) => Response::FetchOffsets(self.fetch_offsets(&request).await?),
            Request::ListGroups(_) => Response::ListGroups(self.list_groups()),
            Request::DescribeGroups(request) => {
                let groups = request.groups.iter().map(|group| self.describe_group(group));
                Response::DescribeGroups(groups.collect())
            }
            Request::DeleteGroups(request) => {
                Response::DeleteGroups(self.delete_groups(&request.groups).await)
            }
            Request::DeleteOffsets(request) => Response::DeleteOffsets(self.delete_offsets(request).await?),
            Request::ConsumerHeartbeat(request) => {
                Response::ConsumerHeartbeat(self.handle_consumer_heartbeat(now, request, None).await?)
            }
            Request::AuthenticatedHeartbeat(AuthenticatedHeartbeat { heartbeat, principal, host }) => {
                let response = self.handle_consumer_heartbeat(now, heartbeat, Some((&principal, host)));
                Response::AuthenticatedHeartbeat(response.await?)
            }
            Request::ListConsumerGroups(_) => Response::ListConsumerGroups(self.list_consumer_groups()),
            Request::DescribeConsumerGroups(request) => {
                Response::DescribeConsumerGroups(self.describe_consumer_groups(&request))
            }
            Request::ShareHeartbeat(request) => {
                Response::ShareHeartbeat(self.handle_share_heartbeat(request).await?)
            }
            Request::DescribeShareGroups(request) => {
                let groups = request.groups.iter().map(|group| self.describe_share_group(group, now.mono));
                Response::DescribeShareGroups(groups.collect())
            }
            Request::ShareMemberLiveness(request) => {
                Response::ShareMemberLiveness(self.share_member_status(&request, now.mono))
            }
            Request::ListLiveShareMembers(request) => {
                Response::ListLiveShareMembers(self.live_share_members(&request.group, now.mono))
            }
            Request::AlterShareGroup(request) => {
                Response::AlterShareGroup(self.alter_share_group(request).await?)
            }
            Request::ClearOffsets(request) => Response::ClearOffsets(self.clear_offsets(request).await?),
            Request::AlterGroupSettings(request) => {
                Response::AlterGroupSettings(self.alter_group_settings(request).await?)
            }
            Request::ListGroupSettings(request) => {
                Response::ListGroupSettings(self.list_group_settings(&request))
            }
        })
    }

    /// Waits until the rebalance has a response for the member.
    async fn join_group(&self, now: Now, request: JoinGroup) -> Result<AnyGroupResponse> {
        let (call, receiver) = self.register_call();
        let id_bits = self.random_member_id();
        self.offsets.with(|offsets| {
            let stored = offsets.subscription(&request.group).and_then(Subscription::generation);
            self.groups.borrow_mut().join(now, call, request, id_bits, stored);
        });
        self.apply_effects();
        receiver.receive().await.ok_or_else(shutting_down)?
    }

    async fn delete_groups(&self, groups: &[String]) -> Vec<Result<()>> {
        let mut responses = Vec::with_capacity(groups.len());
        for group in groups {
            responses.push(self.delete_group(group).await);
        }
        responses
    }
}
