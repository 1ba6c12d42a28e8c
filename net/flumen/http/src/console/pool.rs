//! The console's connections to its own node. They are reused, because each login is written to the audit
//! log.

use crate::probe::Probe;
use flumen_admin::node_client::NodeClient;
use flumen_model::Result;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Below the node's idle timeout.
const IDLE_MAX: Duration = Duration::from_secs(8);

#[derive(Default)]
pub(super) struct Pool(Mutex<Vec<(NodeClient, Instant)>>);

impl Pool {
    /// Runs requests without retries: the page repeats them. After an error the connections are closed.
    pub(super) fn with<T>(
        &self,
        probe: &Probe,
        work: impl FnOnce(&mut NodeClient) -> Result<T>,
    ) -> Result<T> {
        let idle = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        idle().retain(|(_, since)| since.elapsed() < IDLE_MAX);
        let reused = idle().pop();
        let mut client = match reused {
            Some((client, _)) => client,
            None => NodeClient::connect_as(
                &probe.address.into(),
                flumen_admin::monitor::settings(),
                probe.local_credentials(),
                Duration::ZERO,
            )?,
        };
        work(&mut client).inspect(|_| idle().push((client, Instant::now())))
    }
}
