//! The rights that each request needs, and the ending of reads whose rights are revoked. Requests are checked
//! here, before they are handled or forwarded, and before it is known whether their topic or group exists.

use crate::connection::{Connection, disconnected};
use crate::context::RequestContext;
use flumen_access::Resource::{Cluster, Group, Topic, TransactionalId};
use flumen_io::IoBackend;
use flumen_model::cluster::AdminOperation;
use flumen_model::node::topic::{DEAD_LETTER_PREFIX, TopicSettings};
use flumen_model::security::Operation::{self, *};
use flumen_model::security::ResourceType;
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_wire::AnyRequest;
use flumen_wire::node::CheckRightRequest;
use flumen_wire::{CommitAsMemberRequest, OffsetCommit};

impl<B: IoBackend> Connection<B> {
    /// Completes when the connection closes, or when `authorize` fails after a change of rights.
    pub(crate) async fn interruption(&self, authorize: impl Fn() -> Result<()>) -> Error {
        while !self.is_closed() {
            self.ended.notified().await;
            if let Err(error) = authorize() {
                return error;
            }
        }
        disconnected()
    }

    /// After a change of rights, ends the subscriptions and waiting requests that have lost theirs, and
    /// releases such workers' records. Until then they get no more records, but nothing else would notice on
    /// an idle partition.
    pub(crate) fn end_revoked_reads(&self) {
        let version = self.context.access.version();
        if self.checked_version.replace(version) != version && !self.is_closed() {
            self.end_revoked_subscriptions();
            self.release_revoked_workers();
            self.ended.notify_all();
        }
    }
}

impl<B: IoBackend> RequestContext<B> {
    /// The rule of every request kind; keep the table in `net/protocols/wire/FORMAT.md` in step. The match has no
    /// default, so that a new kind does not compile without a rule.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(crate) fn authorize(&self, request: &AnyRequest) -> Result<()> {
        use AnyRequest as R;
        let access = &self.access;
        match request {
            // These concern only the connection itself.
            R::Hello(_) | R::Authenticate(_) | R::Ping(_) | R::Credit(_) | R::Unsubscribe(_) => Ok(()),
            // Their handlers leave out, or mark with an error, each item that the client may not describe.
            R::Metadata(_) | R::Routes(_) | R::Describe(_) | R::DescribeHealth(_) => Ok(()),
            R::DescribeGaps(_) | R::PreviewRetention(_) | R::DescribeQueues(_) | R::CountJobs(_) => Ok(()),
            R::ListSubscriptions(_) | R::ListTransactions(_) => Ok(()),
            R::CheckRight(request) => self.check_right(request),
            R::Produce(request) => self.authorize_produce(request.group),
            R::InitProducer(_) if access.allows_any(Write, ResourceType::Topic) => Ok(()),
            R::InitProducer(_) => access.authorize(IdempotentWrite, Cluster),
            R::InitTransactions(request) => access.authorize(Write, TransactionalId(&request.id)),
            R::AbortTransaction(request) => access.authorize(Write, TransactionalId(&request.id)),
            R::AddToTransaction(add) => self.authorize_transaction(&add.id, &add.partitions, None),
            R::EndTransaction(end) => self.authorize_transaction(&end.id, &[], Some(&end.offsets)),
            R::DescribeTransaction(request) => access.authorize(Describe, TransactionalId(&request.id)),
            R::Fetch(request) => self.authorize_read(request.group),
            R::Subscribe(request) => self.authorize_read(request.group),
            R::Acquire(request) => self.authorize_worker(&request.groups),
            R::Acknowledge(request) => self.authorize_worker(&[request.group]),
            R::DescribeDelivery(request) => self.authorize_worker(&[request.raft_group]),
            R::ConfirmStart(request) => self.authorize_worker(&[request.raft_group]),
            R::ListOffsets(request) => access.authorize_partition(Describe, request.group),
            R::Trim(request) => access.authorize_partition(Delete, request.group),
            R::ReleaseJobs(request) => access.authorize_partition(Delete, request.raft_group),
            R::ScanJobs(scan) => {
                access.authorize_partition(if scan.cancels { Delete } else { Read }, scan.raft_group)
            }

            R::CreateTopic(request) => {
                self.authorize_on_cluster_or_topic(Create, &request.name)?;
                self.authorize_dead_letters(&request.name, &request.settings)
            }
            R::AlterTopic(request) => {
                access.authorize(AlterConfigs, Topic(&request.name))?;
                self.authorize_dead_letters(&request.name, &request.settings)
            }
            R::DeleteTopic(request) => self.authorize_on_cluster_or_topic(Delete, &request.name),
            R::GrowTopic(request) => access.authorize(Alter, Topic(&request.name)),
            R::Compact(request) => access.authorize(Delete, Topic(&request.topic)),
            R::DescribeCompaction(request) => access.authorize(Describe, Topic(&request.topic)),
            R::Replicas(request) => access.authorize(Describe, Topic(&request.topic)),

            R::CommitOffsets(request) => self.authorize_commit(&request.subscription, &request.positions),
            R::CommitAsMember(request) => self.authorize_commit(&request.subscription, &request.positions),
            R::FetchOffsets(request) => access.authorize(Describe, Group(&request.subscription)),
            R::DescribeMembers(request) => access.authorize(Describe, Group(&request.group)),
            R::AssignedTopics(request) => access.authorize(Describe, Group(&request.group)),
            R::DeleteSubscription(request) => access.authorize(Delete, Group(&request.subscription)),
            R::Readers(request) if request.is_reader => access.authorize(Read, Group(&request.subscription)),
            R::Readers(request) => access.authorize(Describe, Group(&request.subscription)),
            R::Heartbeat(request) => self.authorize_member(&request.subscription, &request.topics),

            R::ChangeSettings(_) => access.authorize(AlterConfigs, Cluster),
            R::Status(_) | R::Activity(_) => access.authorize(Describe, Cluster),
            R::AdminOperation(request) if request.order == AdminOperation::Look => {
                access.authorize(Describe, Cluster)
            }
            R::AdminOperation(_) => access.authorize(Alter, Cluster),
            R::Copy(_) | R::CopyCompacted(_) | R::CopySnapshots(_) => access.authorize_super_user(),
            R::HoldRecords(_) => access.authorize_super_user(),
            R::Mirror(request) => self.authorize_mirror(&request.json),
            R::Tiering(request) => crate::handlers::tiering::authorize(self, &request.json),
            R::Recover(_) => access.authorize_super_user(),
            // `flumen security enforce` finds the nodes without security by this request.
            R::SecurityStatus(_) if !access.is_enabled() => Ok(()),
            R::SecurityStatus(_) | R::ListUsers(_) | R::ListAcls(_) => {
                access.authorize_security_admin(Describe)
            }
            // `Access::change_security` also requires a super user for the changes that could make one.
            R::AlterUser(_)
            | R::DeleteUser(_)
            | R::SetSuperUser(_)
            | R::SetSecurityMode(_)
            | R::CreateAcls(_)
            | R::DeleteAcls(_) => access.authorize_security_admin(Alter),
            R::ListQuotas(_) | R::AlterQuota(_) if access.has_open_quotas() => Ok(()),
            R::ListQuotas(_) => access.authorize_security_admin(DescribeConfigs),
            R::AlterQuota(_) => access.authorize_security_admin(AlterConfigs),
        }
    }

    fn authorize_mirror(&self, operation: &str) -> Result<()> {
        if flumen_mirror::api::Operation::parse(operation)?.is_read_only() {
            return self.access.authorize(Describe, Cluster);
        }
        // A mirror makes the nodes connect to any address with their stored credentials.
        self.access.authorize_super_user()
    }

    fn check_right(&self, request: &CheckRightRequest) -> Result<()> {
        let access = &self.access;
        let operation = request.operation;
        let name = request.name.as_deref().unwrap_or_default();
        let resource = match request.resource_type {
            ResourceType::Topic => Topic(name),
            ResourceType::Group => Group(name),
            ResourceType::TransactionalId => TransactionalId(name),
            _ => Cluster,
        };
        let is_allowed = match request.name {
            _ if operation == All => access.authorize_super_user().map(|()| access.is_super_user())?,
            None => access.allows_all(operation, request.resource_type),
            Some(_) if request.is_required => return access.authorize(operation, resource),
            Some(_) => access.allows(operation, resource),
        };
        if is_allowed { Ok(()) } else { Err(resource.denied(operation)) }
    }

    /// The rule of Produce, which the hot path calls without decoding a request.
    #[inline]
    pub(crate) fn authorize_produce(&self, raft_group: RaftGroupId) -> Result<()> {
        self.access.authorize_partition(Write, raft_group)
    }

    /// The rule for sending records. It is repeated after every wait, in which the session may have ended
    /// too.
    #[inline]
    pub(crate) fn authorize_read(&self, raft_group: RaftGroupId) -> Result<()> {
        self.access.admit()?;
        self.access.authorize_partition(Read, raft_group)
    }

    /// Workers consume as the group with their queue's name, so they need the rights of a member of that
    /// share group.
    pub(crate) fn authorize_worker(&self, raft_groups: &[RaftGroupId]) -> Result<()> {
        if !self.access.is_enabled() {
            return Ok(());
        }
        let mut authorized = None;
        self.shard.with_view(|view| {
            raft_groups.iter().try_for_each(|&raft_group| match view.partition(raft_group) {
                Some((queue, _)) if authorized.replace(queue.id) == Some(queue.id) => Ok(()),
                Some((queue, _)) => {
                    self.authorize_read(raft_group)?;
                    self.access.authorize(Read, Group(queue.name.as_str()))
                }
                None => self.authorize_read(raft_group),
            })
        })
    }

    fn authorize_transaction(
        &self,
        id: &str,
        partitions: &[RaftGroupId],
        offsets: Option<&CommitAsMemberRequest>,
    ) -> Result<()> {
        self.access.authorize(Write, TransactionalId(id))?;
        partitions.iter().try_for_each(|raft_group| self.authorize_produce(*raft_group))?;
        let offsets = offsets.filter(|offsets| !offsets.positions.is_empty());
        offsets.map_or(Ok(()), |offsets| self.authorize_commit(&offsets.subscription, &offsets.positions))
    }

    fn authorize_member(&self, group: &str, topics: &[String]) -> Result<()> {
        self.access.authorize(Read, Group(group))?;
        topics.iter().try_for_each(|name| self.access.authorize(Describe, Topic(name)))
    }

    fn authorize_commit(&self, group: &str, offsets: &[OffsetCommit]) -> Result<()> {
        self.access.authorize(Read, Group(group))?;
        offsets.iter().try_for_each(|offset| self.access.authorize_partition(Read, offset.group))
    }

    fn authorize_on_cluster_or_topic(&self, operation: Operation, topic: &str) -> Result<()> {
        match self.access.is_granted(operation, Cluster) {
            true => Ok(()),
            false => self.access.authorize(operation, Topic(topic)),
        }
    }

    /// The node writes a queue's dead-letter topic on behalf of the client that made the queue.
    fn authorize_dead_letters(&self, topic: &str, settings: &[(String, String)]) -> Result<()> {
        // The handler refuses invalid settings.
        let makes_queue = || {
            let parsed =
                TopicSettings::default().altered(settings.iter().map(|(key, value)| (&**key, &**value)));
            parsed.is_ok_and(|parsed| parsed.over(self.shard.topic_defaults()).is_queue())
        };
        if !self.access.is_enabled() || !makes_queue() {
            return Ok(());
        }
        self.access.authorize(Write, Topic(&format!("{DEAD_LETTER_PREFIX}{topic}"))).map_err(|error| {
            let message = format!(
                "a queue also needs Write on its dead-letter topic {DEAD_LETTER_PREFIX}{topic:.249}; grant \
                 it with `flumen acl add`"
            );
            Error::new(error.code, message)
        })
    }

    /// Whether a list may include a topic. Naming a topic is an attempt to describe it, so that denial is
    /// audited.
    pub(crate) fn may_describe(&self, topic: &str, is_named: bool) -> bool {
        match is_named {
            true => self.access.authorize(Describe, Topic(topic)).is_ok(),
            false => self.access.allows(Describe, Topic(topic)),
        }
    }
}

/// Whether an error means that the client lacks a right, as opposed to a missing partition.
pub(crate) fn is_denial(error: &Error) -> bool {
    matches!(error.code, Code::TopicAuthorizationFailed | Code::GroupAuthorizationFailed)
}
