//! The request with which a client checks its own rights, with [`crate::node::FEATURE_RIGHTS`].

use crate::message::message;
use flumen_model::security::{Operation, ResourceType};

message! {
    /// Checks one right of the connection's user. It fails as a request that needs the right would.
    struct CheckRightRequest {
        /// The operation. `All` stands for being a super user.
        operation: Operation,
        /// The type of the resource.
        resource_type: ResourceType,
        /// Its name; `None` stands for all resources of the type.
        name: Option<String>,
        /// Whether the client stops without the right, which makes a denial an event of the audit log.
        is_required: bool,
    }
}
