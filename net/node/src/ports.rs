//! The node's ports, which are probed before any slow startup step. The probe releases them again, so that
//! clients are refused rather than left waiting until the node is ready.

use crate::{KafkaListener, NodeConfig};
use flumen_io::{IoBackend, Listener};
use flumen_model::{Code, Error, Result};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

const TAKEN_PORT_WAIT: Duration = Duration::from_secs(2);
const TAKEN_PORT_RETRY: Duration = Duration::from_millis(20);

/// Checks that the node can listen on all its addresses.
///
/// # Errors
/// The first address that cannot be bound.
pub(crate) async fn try_all<B: IoBackend>(backend: &B, config: &NodeConfig, cores: usize) -> Result<()> {
    // All are held at the same time, since two of the node's own listeners may conflict.
    let mut listeners = vec![listen(backend, config.native).await?];
    if let Some(cluster) = &config.cluster {
        listeners.push(listen_when_free(backend, cluster.listen, " for peers", "--peer").await?);
    }
    if let Some(kafka) = &config.kafka {
        for broker in 0..if kafka.broker_per_core { cores as u16 } else { 1 } {
            for KafkaListener { listen, .. } in &kafka.listeners {
                let port = if listen.port() == 0 { 0 } else { listen.port().saturating_add(broker) };
                let address = SocketAddr::new(listen.ip(), port);
                listeners.push(listen_for_kafka(backend, address).await?);
            }
        }
    }
    listeners.iter().for_each(Listener::close);
    Ok(())
}

/// Listens for clients of the native protocol.
///
/// # Errors
/// The address is in use or not local.
pub(crate) async fn listen<B: IoBackend>(backend: &B, native: SocketAddr) -> Result<B::Listener> {
    listen_when_free(backend, native, "", "--native").await
}

/// Listens for Kafka clients.
///
/// # Errors
/// The address is in use or not local.
pub(crate) async fn listen_for_kafka<B: IoBackend>(backend: &B, kafka: SocketAddr) -> Result<B::Listener> {
    listen_when_free(backend, kafka, " for Kafka", "--kafka").await
}

/// Retries briefly on a port that is in use. The kernel closes the sockets of a killed node's io_uring some
/// time after the process exits, so an immediate restart would find its own port taken.
async fn listen_when_free<B: IoBackend>(
    backend: &B,
    address: SocketAddr,
    what_for: &str,
    flag: &str,
) -> Result<B::Listener> {
    let tried_until = backend.now().plus(TAKEN_PORT_WAIT);
    loop {
        match backend.listen(address).await {
            Ok(listener) => return Ok(listener),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && backend.now() < tried_until => {
                backend.sleep(TAKEN_PORT_RETRY).await;
            }
            Err(error) => {
                let message = format!(
                    "failed to listen on {address}{what_for}: {error}; choose another address with {flag}"
                );
                return Err(Error::new(code_of_port(&error), message));
            }
        }
    }
}

/// Linux error numbers for temporary exhaustion of memory, file descriptors or buffers.
const EXHAUSTED: [i32; 4] = [12, 23, 24, 105];

/// The error code for a failure to listen. Some causes are temporary: the port's owner may exit, and an
/// interface may still come up.
pub fn code_of_port(error: &io::Error) -> Code {
    if error.raw_os_error().is_some_and(|number| EXHAUSTED.contains(&number)) {
        return Code::NotReady;
    }
    match error.kind() {
        io::ErrorKind::AddrInUse => Code::Busy,
        io::ErrorKind::AddrNotAvailable => Code::NotReady,
        io::ErrorKind::PermissionDenied => Code::LimitReached,
        _ => Code::InvalidSetting,
    }
}
