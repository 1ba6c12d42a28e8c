//! Access control lists and the filters that select them, as in Kafka.

use super::{CLUSTER_NAME, WILDCARD, numbered};
use crate::{Code, Error, Result};
use rkyv::{Archive, Deserialize, Serialize};
use std::net::IpAddr;

numbered! {
    /// The type of the resource that an ACL applies to.
    ResourceType, "resource type" {
        /// A topic or queue.
        Topic = 2, "Topic";
        /// A consumer group, share group or named subscription.
        Group = 3, "Group";
        /// The cluster.
        Cluster = 4, "Cluster";
        /// A producer's transactional id.
        TransactionalId = 5, "TransactionalId";
        /// Stored for Kafka's tools; no request uses it.
        DelegationToken = 6, "DelegationToken";
        /// Stored for Kafka's tools; no request uses it.
        User = 7, "User";
    }
}

numbered! {
    /// How an ACL's resource name is matched.
    PatternType, "pattern type" {
        /// The whole name, or every name if it is `*`.
        Literal = 3, "literal";
        /// Every name that starts with it.
        Prefixed = 4, "prefixed";
    }
}

numbered! {
    /// An operation on a resource.
    Operation, "operation" {
        /// Every operation.
        All = 2, "All";
        /// Consuming from a topic, or being a member of a group.
        Read = 3, "Read";
        /// Producing.
        Write = 4, "Write";
        /// Creating a topic.
        Create = 5, "Create";
        /// Deleting a topic, its records, or a group.
        Delete = 6, "Delete";
        /// Adding partitions to a topic, or administering the cluster.
        Alter = 7, "Alter";
        /// Seeing that a resource exists, and its state.
        Describe = 8, "Describe";
        /// Requests between Kafka's brokers.
        ClusterAction = 9, "ClusterAction";
        /// Reading settings.
        DescribeConfigs = 10, "DescribeConfigs";
        /// Changing settings.
        AlterConfigs = 11, "AlterConfigs";
        /// Getting a producer id.
        IdempotentWrite = 12, "IdempotentWrite";
        /// Stored for Kafka's tools; no request uses it.
        CreateTokens = 13, "CreateTokens";
        /// Stored for Kafka's tools; no request uses it.
        DescribeTokens = 14, "DescribeTokens";
        /// Stored for Kafka's tools; no request uses it.
        TwoPhaseCommit = 15, "TwoPhaseCommit";
    }
}

numbered! {
    /// Whether an ACL allows or denies. A deny takes precedence.
    Permission, "permission" {
        /// Denies the operation.
        Deny = 2, "deny";
        /// Allows the operation.
        Allow = 3, "allow";
    }
}

impl Operation {
    /// Whether an ACL with this operation and `permission` applies to a request for `requested`. An allow
    /// implies the right to describe; a deny implies nothing.
    pub fn covers(self, permission: Permission, requested: Operation) -> bool {
        use Operation::*;
        let is_implied = matches!(
            (self, requested),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        );
        self == All || self == requested || (is_implied && permission == Permission::Allow)
    }
}

/// One access rule.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// The type of the resource.
    pub resource_type: ResourceType,
    /// The resource's name or prefix.
    pub resource_name: String,
    /// How the name is matched.
    pub pattern_type: PatternType,
    /// A principal such as `User:app`, or `User:*`.
    pub principal: String,
    /// The client's IP address, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Allow or deny.
    pub permission: Permission,
}

impl Acl {
    /// The maximum size of a resource name or principal.
    pub const NAME_BYTES_MAX: usize = 1024;

    /// Allows a principal one operation on one resource, from any host.
    pub fn allow(principal: &str, operation: Operation, resource_type: ResourceType, name: &str) -> Acl {
        Acl {
            resource_type,
            resource_name: name.to_owned(),
            pattern_type: PatternType::Literal,
            principal: principal.to_owned(),
            host: WILDCARD.to_owned(),
            operation,
            permission: Permission::Allow,
        }
    }

    /// Checks that the ACL can be stored and can match a request.
    ///
    /// # Errors
    /// [`Code::InvalidRequest`].
    pub fn validate(&self) -> Result<()> {
        let message = if self.resource_name.is_empty() {
            "the resource name of an ACL is empty; use * for all resources".to_owned()
        } else if self.resource_name.len().max(self.principal.len()) > Acl::NAME_BYTES_MAX {
            format!(
                "the resource name and principal of an ACL may have at most {} bytes",
                Acl::NAME_BYTES_MAX
            )
        } else if self.resource_type == ResourceType::Cluster && self.resource_name != CLUSTER_NAME {
            format!("the name of the cluster resource must be {CLUSTER_NAME}")
        } else if !self.principal.contains(':') {
            "the principal of an ACL has no type; write it as User:NAME".to_owned()
        } else if self.host != WILDCARD && self.host.parse::<IpAddr>().is_err() {
            "the host of an ACL must be an IP address or *; host names and ranges never match".to_owned()
        } else {
            return Ok(());
        };
        Err(Error::new(Code::InvalidRequest, message))
    }

    /// Whether the ACL's name and pattern type match the name of a resource.
    pub fn matches_name(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.resource_name == name || self.resource_name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.resource_name),
        }
    }
}

/// How a filter selects by resource name and pattern type.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// ACLs with exactly this name, of either pattern type.
    #[default]
    Any,
    /// All ACLs that apply to a resource of this name, including wildcards and prefixes.
    Match,
    /// ACLs with exactly this name and pattern type.
    Exact(PatternType),
}

/// A selection of ACLs. `None` selects any value, so the default selects all ACLs.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The type of the resource.
    pub resource_type: Option<ResourceType>,
    /// The resource's name.
    pub resource_name: Option<String>,
    /// How the name is compared.
    pub pattern: PatternFilter,
    /// The principal.
    pub principal: Option<String>,
    /// The host.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<Operation>,
    /// Allow or deny.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Whether the filter selects an ACL.
    pub fn matches(&self, acl: &Acl) -> bool {
        fn selects<T: PartialEq>(filter: &Option<T>, value: &T) -> bool {
            filter.as_ref().is_none_or(|filter| filter == value)
        }
        let selects_name = || selects(&self.resource_name, &acl.resource_name);
        let selects_pattern = match self.pattern {
            PatternFilter::Any => selects_name(),
            PatternFilter::Match => self.resource_name.as_ref().is_none_or(|name| acl.matches_name(name)),
            PatternFilter::Exact(pattern_type) => pattern_type == acl.pattern_type && selects_name(),
        };
        selects_pattern
            && selects(&self.resource_type, &acl.resource_type)
            && selects(&self.principal, &acl.principal)
            && selects(&self.host, &acl.host)
            && selects(&self.operation, &acl.operation)
            && selects(&self.permission, &acl.permission)
    }
}
