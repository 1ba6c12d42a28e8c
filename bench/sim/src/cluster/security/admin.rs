//! The operator of the security scenario. It makes one change at a time, and retries each until some node's
//! tables show it.

use super::tenant::{Rights, Tenant};
use super::{SharedTopic, TOPIC};
use crate::cluster::context::ClusterContext;
use crate::cluster::producer::Progress;
use crate::cluster::{BOOTSTRAP_TIMEOUT, sim_node};
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use crate::transport::{NativeClient, Response};
use flumen_client::Security;
use flumen_engine::security::SecurityTables;
use flumen_io::IoBackend;
use flumen_model::ShardId;
use flumen_model::security::{
    ADMIN, Acl, AclFilter, Operation, PatternType, Permission, QuotaEntity, QuotaKind, QuotaName,
    ResourceType, ScramCredential, SecurityMode, principal_of,
};
use flumen_simulated_node::{ADMIN_PASSWORD, credentials};
use flumen_wire::Request;
use flumen_wire::node::{
    AlterQuotaRequest, AlterUserRequest, CreateAclsRequest, DeleteAclsRequest, DeleteUserRequest,
    SetSecurityModeRequest,
};
use flumen_wire::{CreateTopicRequest, MetadataRequest, PartitionMetadata};
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

/// The password of every tenant, and that of a later user with a tenant's name.
const PASSWORDS: [&str; 2] = ["first password", "second password"];
static VERIFIERS: LazyLock<[Vec<ScramCredential>; 2]> = LazyLock::new(|| PASSWORDS.map(credentials));
/// A user that never has an ACL.
const OUTSIDER: &str = "outsider";
/// The rate of a tenant with a quota, which its clients exceed.
const QUOTA_BYTES_PER_SECOND: u64 = 1_000;
/// Without faults, all nodes have applied a change within this time, and made it durable.
const CHANGE_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest wait for all clients of a new tenant to be served.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(3);

/// The ways in which a tenant loses its rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Revocation {
    DeleteAcls,
    Deny,
    DeleteUser,
    /// The user is deleted, and another with the same name and rights is created at once.
    ReplaceUser,
}

const REVOCATIONS: [Revocation; 4] =
    [Revocation::DeleteAcls, Revocation::Deny, Revocation::DeleteUser, Revocation::ReplaceUser];

pub(super) struct Admin {
    context: Rc<ClusterContext>,
    /// A client of each node.
    clients: Vec<NativeClient>,
    at: usize,
    rng: Rng,
    /// A version of the tables that includes the last change.
    version: u64,
    /// A change was slow or failed. A copy of its request may still be in flight, and take effect much later.
    was_retried: bool,
}

fn has_acl(tables: &SecurityTables, acl: &Acl) -> bool {
    tables.acls(&AclFilter::default()).any(|one| one == acl)
}

impl Admin {
    pub(super) fn new(context: &Rc<ClusterContext>) -> Admin {
        let security =
            Security::plaintext().with_password(ADMIN, ADMIN_PASSWORD).with_nonce_seed(context.plan.seed);
        let client = |node| {
            NativeClient::at(&context.backend, "admin", sim_node::native(node))
                .with_security(security.clone())
        };
        Admin {
            context: context.clone(),
            clients: (0..context.plan.nodes).map(client).collect(),
            at: 0,
            rng: rng::stream(context.plan.seed, 0x8001),
            version: 0,
            was_retried: false,
        }
    }

    /// Creates the tenants' topic and the outsider, and makes all nodes enforce: on preformatted disks they
    /// start by observing. Returns the topic's partitions.
    pub(super) async fn prepare_cluster(&mut self) -> Option<Vec<PartitionMetadata>> {
        let context = self.context.clone();
        let create = CreateTopicRequest { name: TOPIC.into(), partitions: 2, settings: Vec::new() };
        self.clients[0].request_with_retry(ShardId(0), &create, BOOTSTRAP_TIMEOUT).await;
        self.add_user(OUTSIDER, 0).await?;
        let mode = SecurityMode::Enforce;
        self.change(&SetSecurityModeRequest { mode }, |tables| tables.mode() == Some(mode)).await?;
        context.wait(CHANGE_TIMEOUT).await;
        let metadata =
            self.clients[0].request(ShardId(0), &MetadataRequest { topics: vec![TOPIC.into()] }).await;
        let partitions = metadata.ok().and_then(|mut metadata| Some(metadata.topics.pop()?.partitions));
        if partitions.is_none() {
            context.report(Invariant::NodeServes, format!("failed to create topic {TOPIC}"));
        }
        partitions
    }

    pub(super) async fn run(mut self, shared: Rc<SharedTopic>, progress: Rc<Progress>) {
        Tenant::start(&shared, None, Rights::Never, 0);
        Tenant::start(&shared, Some((OUTSIDER, PASSWORDS[0])), Rights::Never, 1);
        let mut number = 2;
        while let Some(unserved) = self.serve_and_revoke(&shared, number).await {
            match unserved.is_empty() {
                true => progress.acked_at.set(self.context.backend.now().0),
                false => *progress.refusal.borrow_mut() = format!("a tenant with rights: {unserved}"),
            }
            number += 1;
        }
        progress.is_settled.set(true);
    }

    /// Adds a tenant, lets it work, and revokes its rights. Returns the activities that were never served, or
    /// `None` once the workload has ended.
    async fn serve_and_revoke(&mut self, shared: &Rc<SharedTopic>, number: u64) -> Option<String> {
        let context = self.context.clone();
        let name = format!("tenant-{number}");
        let (pattern_type, topic) = [
            (PatternType::Literal, TOPIC),
            (PatternType::Literal, "*"),
            (PatternType::Prefixed, &TOPIC[..2]),
        ][self.rng.below(3) as usize];
        let allow = |operation| Acl {
            pattern_type,
            ..Acl::allow(&principal_of(&name), operation, ResourceType::Topic, topic)
        };
        let acls = [allow(Operation::Read), allow(Operation::Write)];
        self.was_retried = false;
        self.add_user(&name, 0).await?;
        if self.rng.one_in(3) {
            self.set_quota(&name).await?;
        }
        let tenant = Tenant::start(shared, Some((&name, PASSWORDS[0])), Rights::Granted, number);
        self.create_acls(&acls).await?;
        let may_be_granted_again = self.was_retried;
        context.until(SERVICE_TIMEOUT, || tenant.unserved().is_empty() || context.is_over()).await;
        context.wait(Duration::from_millis(self.rng.below(300))).await;
        let revocation = REVOCATIONS[((number + context.plan.seed % 4) % 4) as usize];
        self.revoke(&name, &acls[0], revocation).await?;
        context.log(|| format!("{revocation:?} of {name} is in security version {}", self.version));
        context.count(&format!("security: {revocation:?}"), 1);
        tenant.revoked(if may_be_granted_again { Rights::Unknown } else { Rights::RevokedIn(self.version) });
        if revocation == Revocation::ReplaceUser {
            self.add_user(&name, 1).await?;
            self.create_acls(&acls).await?;
        }
        Some(tenant.unserved())
    }

    async fn revoke(&mut self, name: &str, granted: &Acl, revocation: Revocation) -> Option<()> {
        match revocation {
            Revocation::DeleteAcls => {
                let filter = AclFilter { principal: Some(principal_of(name)), ..AclFilter::default() };
                self.change(&DeleteAclsRequest { filter }, |tables| !has_acl(tables, granted)).await
            }
            Revocation::Deny => {
                let all = Acl::allow(&granted.principal, Operation::All, ResourceType::Topic, &TOPIC[..1]);
                self.create_acls(&[Acl {
                    permission: Permission::Deny,
                    pattern_type: PatternType::Prefixed,
                    ..all
                }])
                .await
            }
            Revocation::DeleteUser | Revocation::ReplaceUser => {
                self.change(&DeleteUserRequest { name: name.into() }, |tables| tables.user(name).is_none())
                    .await
            }
        }
    }

    async fn add_user(&mut self, name: &str, password: usize) -> Option<()> {
        let request = AlterUserRequest {
            name: name.into(),
            credentials: VERIFIERS[password].clone(),
            must_be_new: false,
        };
        self.change(&request, |tables| tables.user(name).is_some()).await
    }

    async fn create_acls(&mut self, acls: &[Acl]) -> Option<()> {
        self.change(&CreateAclsRequest { acls: acls.to_vec() }, |tables| has_acl(tables, &acls[0])).await
    }

    async fn set_quota(&mut self, name: &str) -> Option<()> {
        let entity = QuotaEntity { user: Some(QuotaName::Named(name.into())), client_id: None };
        let rates = QuotaKind::ALL.iter().map(|kind| (*kind, Some(QUOTA_BYTES_PER_SECOND))).collect();
        let is_set = |tables: &SecurityTables| tables.quotas().any(|(one, ..)| *one == entity);
        self.change(&AlterQuotaRequest { entity: entity.clone(), rates }, is_set).await
    }

    /// Sends a request until tables that include the last change satisfy `is_done`. `None` if the
    /// workload ends first.
    async fn change<R: Request>(
        &mut self,
        request: &R,
        is_done: impl Fn(&SecurityTables) -> bool,
    ) -> Option<()> {
        let context = self.context.clone();
        let began = context.backend.now();
        let before = self.version;
        let done_in = || {
            let tables = context.sim_nodes.iter().filter_map(|sim_node| sim_node.security_tables());
            tables
                .filter(|tables| tables.version() >= before && is_done(tables))
                .map(|tables| tables.version())
                .min()
        };
        while !context.is_over() {
            let response = self.clients[self.at].request(ShardId(0), request).await;
            let is_ok = matches!(response, Response::Ok(_));
            self.was_retried |= !is_ok || context.backend.now().since(began) > CHANGE_TIMEOUT;
            context.until(CHANGE_TIMEOUT, || done_in().is_some()).await;
            if !is_ok || self.rng.one_in(3) {
                self.at = (self.at + 1) % context.plan.nodes;
            }
            if let Some(version) = done_in() {
                self.version = version;
                return Some(());
            }
        }
        None
    }
}
