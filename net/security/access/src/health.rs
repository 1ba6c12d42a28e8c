//! The state of a node's certificates, secrets and keys, as its status reports it.

use std::collections::BTreeMap;

/// Each finding gives its cause and its remedy.
#[derive(Debug, Default)]
pub struct SecurityHealth {
    /// Why some clients or nodes cannot connect now.
    pub problems: Vec<String>,
    /// Why the node would not start, or would refuse clients, after a restart.
    pub restart_blockers: Vec<String>,
    /// What will become a problem.
    pub warnings: Vec<String>,
    /// The settings for logins that all nodes should share, by key.
    pub settings: BTreeMap<&'static str, String>,
    /// The last step of an unfinished rotation of the peer secret.
    pub secret_rotation: Option<&'static str>,
}
