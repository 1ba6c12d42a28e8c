//! The list of clients that enforcing would refuse, which a node keeps in observe mode.

use crate::session::Session;
use arc_swap::ArcSwap;
use flumen_engine::security::SecurityTables;
use flumen_engine::security::principals::user_of;
use flumen_io::Mono;
use flumen_model::security::{Operation, ResourceType};
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// A full list drops its oldest disconnected client for a new one. If all are connected, it takes no more.
const CLIENTS_MAX: usize = 1000;
/// One connection is listed with at most this many reasons.
const REASONS_PER_CONNECTION_MAX: usize = 8;
/// How long a client stays listed after it has disconnected, so that daily jobs are noticed.
const KEPT_FOR: Duration = Duration::from_secs(25 * 3600);

/// Why enforcing would refuse a client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// It does not use TLS.
    Plaintext,
    /// It has not logged in.
    NotLoggedIn,
    /// It made a request that only a super user may make.
    NotSuperUser,
    /// No ACL allows one of its requests.
    Denied {
        /// The operation.
        operation: Operation,
        /// The type of the resource.
        resource_type: ResourceType,
        /// The name of the resource.
        resource_name: String,
    },
}

impl fmt::Display for Refusal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Plaintext => write!(out, "does not use TLS"),
            Refusal::NotLoggedIn => write!(out, "does not log in"),
            Refusal::NotSuperUser => write!(out, "is not a super user"),
            Refusal::Denied { operation, resource_type, resource_name } => {
                write!(out, "lacks {operation} on {resource_type} {resource_name}")
            }
        }
    }
}

/// A client that enforcing would refuse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedClient {
    /// Its principal.
    pub principal: String,
    /// Its IP address.
    pub address: IpAddr,
    /// Its client id.
    pub client_id: String,
    /// The reason.
    pub refusal: Refusal,
    /// The number of its connections that are open now.
    pub connections: usize,
    /// The time since it was last seen.
    pub last_seen: Duration,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    principals: String,
    address: IpAddr,
    client_id: String,
    refusal: Refusal,
}

#[derive(Default)]
struct Activity {
    connections: AtomicUsize,
    last_seen: AtomicU64,
}

/// One connection's entry in the list. The client counts as connected until this is dropped.
pub(crate) struct Observation {
    key: Arc<Key>,
    activity: Arc<Activity>,
}

impl Drop for Observation {
    fn drop(&mut self) {
        self.activity.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

type Clients = BTreeMap<Arc<Key>, Arc<Activity>>;

/// The list of one node. It is copied only when a new client is added.
#[derive(Default)]
pub(crate) struct Observations(ArcSwap<Clients>);

impl Observations {
    fn add(&self, key: Key) -> Observation {
        let key = Arc::new(key);
        let find = || self.0.load().get(&key).cloned();
        let activity = find().or_else(|| {
            self.0.rcu(|clients| with_client(clients, &key));
            find()
        });
        let activity = activity.unwrap_or_default();
        activity.connections.fetch_add(1, Ordering::Relaxed);
        Observation { key, activity }
    }

    pub(crate) fn list(&self, tables: &SecurityTables, now: Mono) -> Vec<ObservedClient> {
        let is_still_refused = |key: &Key| match &key.refusal {
            Refusal::Plaintext | Refusal::NotLoggedIn => true,
            Refusal::NotSuperUser => !tables.is_super_user(user_of(&key.principals)),
            Refusal::Denied { operation, resource_type, resource_name } => {
                !tables.allows(&key.principals, key.address, *operation, *resource_type, resource_name)
            }
        };
        let clients = self.0.load();
        let refused = clients.iter().filter(|(key, _)| is_still_refused(key)).map(|(key, activity)| {
            let Key { principals, address, client_id, refusal } = Key::clone(key);
            let connections = activity.connections.load(Ordering::Relaxed);
            let last_seen = now.since(Mono(activity.last_seen.load(Ordering::Relaxed)));
            ObservedClient {
                principal: user_of(&principals).to_owned(),
                address,
                client_id,
                refusal,
                connections,
                last_seen,
            }
        });
        refused.filter(|client| client.connections > 0 || client.last_seen < KEPT_FOR).collect()
    }
}

fn with_client(clients: &Clients, key: &Arc<Key>) -> Clients {
    let mut clients = clients.clone();
    if clients.len() >= CLIENTS_MAX {
        let closed = clients.iter().filter(|(_, activity)| activity.connections.load(Ordering::Relaxed) == 0);
        let oldest = closed.min_by_key(|(_, activity)| activity.last_seen.load(Ordering::Relaxed));
        let Some(oldest) = oldest.map(|(key, _)| key.clone()) else { return clients };
        clients.remove(&oldest);
    }
    clients.entry(key.clone()).or_default();
    clients
}

impl Session {
    /// Lists this connection as one that enforcing would refuse.
    pub(crate) fn observe(&mut self, refusal: Refusal, now: Mono) {
        if !self.observations.iter().any(|observation| observation.key.refusal == refusal) {
            // The oldest reason may have been resolved by a new ACL, so the newest must not be the one left
            // out.
            if self.observations.len() >= REASONS_PER_CONNECTION_MAX {
                self.observations.remove(0);
            }
            let principals = self.principals().to_owned();
            let client_id = self.client_id.clone();
            let key = Key { principals, address: self.host(), client_id, refusal };
            self.observations.push(self.node.observations.add(key));
        }
        for observation in &self.observations {
            observation.activity.last_seen.fetch_max(now.0, Ordering::Relaxed);
        }
    }
}
