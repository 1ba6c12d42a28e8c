//! ACL checks. Produce and fetch use a cache of verdicts, so their cost does not depend on the number of
//! ACLs.

use crate::access::Access;
use crate::observed::Refusal;
use crate::resource::Resource;
use crate::session::Session;
use flumen_engine::metadata::Topic;
use flumen_engine::security::SecurityTables;
use flumen_io::IoBackend;
use flumen_model::security::{Operation, ResourceType, SecurityMode};
use flumen_model::{Code, Error, RaftGroupId, Result, TopicId};
use std::collections::BTreeSet;

/// A connection's cache is emptied when it has this many verdicts.
const VERDICTS_MAX: usize = 1024;

/// The operations on topics that are known to be permitted. Denials are not cached, since each is counted.
pub(crate) type Verdicts = BTreeSet<(TopicId, Operation)>;

impl Session {
    /// Whether the ACLs allow an operation, whatever the mode. They apply only to clients that their listener
    /// accepts.
    fn has_right(&self, tables: &SecurityTables, operation: Operation, resource: Resource<'_>) -> bool {
        let resource_type = resource.resource_type();
        let name = resource.name();
        self.has_local_token()
            || (self.has_probe_token() && (operation, resource) == (Operation::Describe, Resource::Cluster))
            || (self.is_authenticated(tables)
                && tables.allows(self.principals(), self.host(), operation, resource_type, name))
    }

    fn is_authenticated(&self, tables: &SecurityTables) -> bool {
        self.identity().is_some() && !self.has_probe_token() && !self.is_revoked(tables)
    }

    fn is_super_user(&self, tables: &SecurityTables) -> bool {
        self.has_local_token()
            || (self.has_logged_in()
                && self.is_authenticated(tables)
                && tables.is_super_user(self.principal()))
    }
}

impl<B: IoBackend> Access<B> {
    /// Checks an operation, and audits a denial.
    ///
    /// # Errors
    /// The authorization error for the type of the resource.
    #[inline]
    pub fn authorize(&self, operation: Operation, resource: Resource<'_>) -> Result<()> {
        let is_permitted =
            self.with_session(|session, tables| self.permits(session, tables, operation, resource));
        self.verdict(is_permitted, operation, resource)
    }

    /// Like [`Access::authorize`], with a cache.
    ///
    /// # Errors
    /// `TopicAuthorizationFailed`.
    #[inline]
    pub fn authorize_topic(&self, operation: Operation, topic: &Topic) -> Result<()> {
        let resource = Resource::Topic(topic.name.as_str());
        let is_permitted = self.with_session(|session, tables| {
            session.refresh(tables);
            if session.cache.verdicts.contains(&(topic.id, operation)) {
                return true;
            }
            let is_permitted = self.permits(session, tables, operation, resource);
            if is_permitted {
                if session.cache.verdicts.len() >= VERDICTS_MAX {
                    session.cache.verdicts.clear();
                }
                session.cache.verdicts.insert((topic.id, operation));
            }
            is_permitted
        });
        self.verdict(is_permitted, operation, resource)
    }

    /// Like [`Access::authorize_topic`], for the topic of a partition.
    ///
    /// # Errors
    /// `TopicAuthorizationFailed`. While enforcing, also `NotReady` for a Raft group that this core does not
    /// know yet, and `UnknownTopic` for one that is deleted or is no partition.
    #[inline]
    pub fn authorize_partition(&self, operation: Operation, raft_group: RaftGroupId) -> Result<()> {
        if !self.is_enabled() {
            return Ok(());
        }
        self.shard.with_view(|view| match view.partition(raft_group) {
            Some((topic, _)) => self.authorize_topic(operation, topic),
            None if self.mode().is_some_and(|mode| mode != SecurityMode::Enforce) => Ok(()),
            None if view.is_deleted(raft_group) => {
                Err(Error::new(Code::UnknownTopic, "the partition does not exist; refresh metadata"))
            }
            None => Err(Error::new(Code::NotReady, "this node does not know the partition yet; retry")),
        })
    }

    /// Whether an operation is permitted. A denial is not audited, so this suits the filtering of lists.
    #[inline]
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.mode().is_some_and(|mode| mode != SecurityMode::Enforce) || self.is_granted(operation, resource)
    }

    /// Whether the ACLs grant an operation, for the first of two alternative rights. Unlike
    /// [`Access::allows`] it can be false in observe mode, so that the check of the second right lists the
    /// client.
    pub fn is_granted(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let is_granted = self.with_session(|session, tables| session.has_right(tables, operation, resource));
        is_granted.unwrap_or(!self.has_migrated.get())
    }

    /// Like [`Access::is_granted`], for at least one resource of a type.
    pub fn allows_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        let is_granted = self.with_session(|session, tables| {
            session.has_local_token()
                || (session.is_authenticated(tables)
                    && tables.allows_any(session.principals(), session.host(), operation, resource_type))
        });
        is_granted.unwrap_or(!self.has_migrated.get())
    }

    /// Like [`Access::allows`], for every possible name of a type.
    pub fn allows_all(&self, operation: Operation, resource_type: ResourceType) -> bool {
        let is_allowed = self.with_session(|session, tables| {
            session.node.mode(tables) != SecurityMode::Enforce
                || session.is_super_user(tables)
                || (session.is_authenticated(tables)
                    && tables.allows_all(session.principals(), session.host(), operation, resource_type))
        });
        is_allowed.unwrap_or(!self.has_migrated.get())
    }

    /// The permitted operations on a resource, as Kafka's bit field.
    pub fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let permitted = resource.operations().iter().filter(|operation| self.allows(**operation, resource));
        permitted.map(|operation| 1 << operation.number()).sum()
    }

    /// Whether the client has logged in as a super user.
    pub fn is_super_user(&self) -> bool {
        self.with_session(|session, tables| session.is_super_user(tables)).unwrap_or(false)
    }

    /// Checks an operation on users, ACLs, quotas or the mode. It needs its right on the cluster in every
    /// mode, or any client could prepare its own access before the cluster enforces.
    ///
    /// # Errors
    /// `ClusterAuthorizationFailed`, or `SecurityDisabled` on a node without security.
    pub fn authorize_security_admin(&self, operation: Operation) -> Result<()> {
        let check = |session: &mut Session, tables: &SecurityTables| {
            if session.has_logged_in()
                && !session.has_probe_token()
                && session.has_right(tables, operation, Resource::Cluster)
            {
                return Ok(());
            }
            session.audit_denial(operation, Resource::Cluster, self.now());
            Err(match session.has_logged_in() {
                true => Resource::Cluster.denied(operation),
                false => Error::new(
                    Code::ClusterAuthorizationFailed,
                    "administering security needs a login in every mode; use the admin's credentials",
                ),
            })
        };
        self.with_session(check).unwrap_or_else(|| {
            Err(Error::new(
                Code::SecurityDisabled,
                "this node runs without security; start it with --security",
            ))
        })
    }

    /// Whether any client may manage quotas, because neither this node nor its cluster uses security.
    pub fn has_open_quotas(&self) -> bool {
        !self.is_enabled()
            && self.shard.with_view(|view| matches!(view.security().mode(), None | Some(SecurityMode::Off)))
    }

    /// Checks that the client may read the users' credentials: in every mode, only a super user over TLS may.
    ///
    /// # Errors
    /// `ClusterAuthorizationFailed`.
    pub fn authorize_credentials(&self) -> Result<()> {
        let has_tls = self.node().is_some_and(|node| node.tls().is_some());
        let check = |session: &mut Session, tables: &SecurityTables| {
            let is_permitted = has_tls && session.is_tls && session.is_super_user(tables);
            if !is_permitted {
                session.audit_denial(Operation::All, Resource::Cluster, self.now());
            }
            is_permitted
        };
        match self.with_session(check) {
            Some(true) => Ok(()),
            _ => Err(Error::new(
                Code::ClusterAuthorizationFailed,
                "only a super user may read credentials, and only over TLS",
            )),
        }
    }

    /// Checks an operation that bypasses the ACLs, such as a backup.
    ///
    /// # Errors
    /// `ClusterAuthorizationFailed`.
    pub fn authorize_super_user(&self) -> Result<()> {
        let is_permitted = self.with_session(|session, tables| {
            let has_right = session.is_super_user(tables);
            self.apply_mode(session, tables, has_right, (Operation::All, Resource::Cluster), || {
                Refusal::NotSuperUser
            })
        });
        match is_permitted.unwrap_or(!self.has_migrated.get()) {
            true => Ok(()),
            false => Err(Error::new(
                Code::ClusterAuthorizationFailed,
                "only a super user may do this; use the admin's credentials",
            )),
        }
    }

    fn permits(
        &self,
        session: &mut Session,
        tables: &SecurityTables,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let has_right = session.has_right(tables, operation, resource);
        self.apply_mode(session, tables, has_right, (operation, resource), || Refusal::Denied {
            operation,
            resource_type: resource.resource_type(),
            resource_name: resource.short_name().to_owned(),
        })
    }

    /// Whether the mode permits an operation, given whether the client has the right to it. Records a missing
    /// right.
    fn apply_mode(
        &self,
        session: &mut Session,
        tables: &SecurityTables,
        has_right: bool,
        (operation, resource): (Operation, Resource<'_>),
        refusal: impl FnOnce() -> Refusal,
    ) -> bool {
        match session.node.mode(tables) {
            SecurityMode::Enforce if !has_right || session.missing_requirement().is_some() => {
                session.audit_denial(operation, resource, self.now());
                false
            }
            // A client that has not logged in is listed for that alone.
            SecurityMode::Observe if !has_right && session.identity().is_some() => {
                session.observe(refusal(), self.now());
                true
            }
            _ => true,
        }
    }

    #[inline]
    fn verdict(
        &self,
        is_permitted: Option<bool>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<()> {
        if is_permitted.unwrap_or(!self.has_migrated.get()) {
            Ok(())
        } else {
            Err(resource.denied(operation))
        }
    }
}
