//! The resources that requests are authorized for.

use flumen_model::security::{Acl, CLUSTER_NAME, Operation, ResourceType};
use flumen_model::{Code, Error};

/// The object of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A topic or queue.
    Topic(&'a str),
    /// A consumer group, share group or named subscription.
    Group(&'a str),
    /// The cluster.
    Cluster,
    /// A producer's transactional id.
    TransactionalId(&'a str),
}

impl<'a> Resource<'a> {
    /// The resource's type in ACLs.
    pub fn resource_type(self) -> ResourceType {
        match self {
            Resource::Topic(_) => ResourceType::Topic,
            Resource::Group(_) => ResourceType::Group,
            Resource::Cluster => ResourceType::Cluster,
            Resource::TransactionalId(_) => ResourceType::TransactionalId,
        }
    }

    /// The resource's name in ACLs.
    pub fn name(self) -> &'a str {
        match self {
            Resource::Topic(name) | Resource::Group(name) | Resource::TransactionalId(name) => name,
            Resource::Cluster => CLUSTER_NAME,
        }
    }

    /// The name, truncated for messages and logs.
    pub(crate) fn short_name(self) -> &'a str {
        &self.name()[..self.name().floor_char_boundary(Acl::NAME_BYTES_MAX)]
    }

    /// The operations that Kafka reports in a response's authorized operations.
    pub(crate) fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Resource::Topic(_) => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Resource::Group(_) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Resource::Cluster => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
            Resource::TransactionalId(_) => &[Write, Describe, TwoPhaseCommit],
        }
    }

    /// The error for a denied operation. It does not name the resource: a client that addressed a topic by
    /// its id must not learn the name, and one request may be denied for thousands of resources.
    pub fn denied(self, operation: Operation) -> Error {
        let (code, object) = match self {
            Resource::Topic(_) => (Code::TopicAuthorizationFailed, "this topic"),
            Resource::Group(_) => (Code::GroupAuthorizationFailed, "this group"),
            Resource::Cluster => (Code::ClusterAuthorizationFailed, "the cluster"),
            Resource::TransactionalId(_) => {
                (Code::TransactionalIdAuthorizationFailed, "this transactional id")
            }
        };
        Error::new(
            code,
            format!("not authorized for {operation} on {object}; grant it with `flumen acl add`"),
        )
    }
}
