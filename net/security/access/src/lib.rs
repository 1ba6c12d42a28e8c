//! Access control for the client connections of both protocols: logins, ACL checks, quotas and the audit log.
//!
//! A node that runs with `--security` has one [`NodeSecurity`]. Each connection has a [`Session`], which
//! migrates with it, and uses it through an [`Access`]. Every decision is made on the connection's core from
//! that core's copy of the metadata, so it needs no quorum and takes no lock. Nodes trust each other, so a
//! request is checked only where the client is connected.

#![forbid(unsafe_code)]

mod access;
mod admin;
mod audit;
mod authorize;
mod counters;
mod health;
mod kerberos_rules;
mod listener;
mod login;
mod node;
mod observed;
mod principal_rules;
mod quota;
mod resource;
mod session;
mod substitution;

pub use access::Access;
pub use audit::LogLimiter;
pub use counters::{Counter, Counters};
pub use health::SecurityHealth;
pub use kerberos_rules::KerberosRules;
pub use listener::{ANONYMOUS_LOGIN, ListenerPolicy, SecurityProtocol};
pub use login::external::ExternalUser;
pub use login::kerberos::{KerberosLogin, KerberosPolicy};
pub use login::policy::{CERTIFICATE_LOGIN, ClientCertificates, LoginPolicy, PrincipalSource};
pub use login::{LoginConfig, LoginStep};
pub use node::NodeSecurity;
pub use observed::{ObservedClient, Refusal};
pub use principal_rules::PrincipalRules;
pub use quota::QuotaBuckets;
pub use resource::Resource;
pub use session::Session;
