//! The recent clients of a shard whose requests are not supported.

use flumen_model::Mono;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

const CLIENTS_MAX: usize = 16;
/// One application can have many client ids, and must not displace the others.
const IDS_PER_CAUSE_AND_ADDRESS_MAX: usize = 3;
const CLIENT_ID_CHARS_MAX: usize = 100;
const KEPT_FOR: Duration = Duration::from_secs(3600);

/// The latest refusal of one client id for one cause.
#[derive(Clone, Debug)]
pub struct RefusedClient {
    /// It is untrusted.
    pub client_id: String,
    /// The client's address.
    pub address: IpAddr,
    /// The cause and the remedy.
    pub message: String,
    time: Mono,
}

/// A bounded list, in which a new client displaces the oldest.
#[derive(Debug, Default)]
pub struct RefusedClients(RefCell<VecDeque<RefusedClient>>);

impl RefusedClients {
    /// Records a refusal.
    pub fn add(&self, client_id: &str, address: IpAddr, message: &str, time: Mono) {
        let client_id = String::from_iter(client_id.chars().take(CLIENT_ID_CHARS_MAX));
        let mut all = self.0.borrow_mut();
        all.retain(|known| known.client_id != client_id || known.message != message);
        all.push_front(RefusedClient {
            client_id,
            address: address.to_canonical(),
            message: message.to_owned(),
            time,
        });
        let is_similar =
            |known: &RefusedClient| known.address == address.to_canonical() && known.message == message;
        if let Some(surplus) =
            (0..all.len()).filter(|at| is_similar(&all[*at])).nth(IDS_PER_CAUSE_AND_ADDRESS_MAX)
        {
            all.remove(surplus);
        }
        all.truncate(CLIENTS_MAX);
    }

    /// The clients that were refused in the last hour.
    pub fn recent(&self, now: Mono) -> Vec<RefusedClient> {
        self.0.borrow().iter().filter(|client| now.since(client.time) < KEPT_FOR).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_application_with_many_ids_displaces_no_other() {
        let clients = RefusedClients::default();
        clients.add("single", [10, 0, 0, 1].into(), "too old", Mono::default());
        for id in 0..200 {
            clients.add(&id.to_string(), [10, 0, 0, 2].into(), "too old", Mono::default());
        }
        let ids = Vec::from_iter(clients.recent(Mono::default()).into_iter().map(|one| one.client_id));
        assert_eq!(ids, ["199", "198", "197", "single"]);
    }
}
