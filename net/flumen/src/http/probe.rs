//! The connections with which `/clusterz` and `/restartz` read the status of each node. Their callers do not log
//! in, so a node with security uses credentials of its own.

use crate::health::{self, Check, Verdict};
use crate::start::Security;
use flumen_client::blocking::RawConnection;
use flumen_model::{Code, Result};

/// Runs a check through this node, whose native address is `own`.
pub(super) fn check(
    own: &str,
    security: Option<&Security>,
    is_enforcing: bool,
    kind: Check,
) -> Result<Verdict> {
    let Some(security) = security else {
        return health::check(own, kind, &|address, shard, settings| {
            RawConnection::connect_with(address, shard, settings)
        });
    };
    let local = flumen_client::Security::plaintext().with_local_token(&security.local_token);
    let remote = flumen_client::Security::tls_from_pem(&security.certificates.ca().bytes, None)?;
    let remote = remote.with_local_token(&security.probe_token);
    health::check(own, kind, &|address, shard, settings| {
        let credentials = if address == own { &local } else { &remote };
        match RawConnection::connect_secure(address, shard, settings, credentials) {
            // During a migration, some nodes have no security yet.
            Err(error) if !is_enforcing && error.code != Code::Timeout => {
                RawConnection::connect_with(address, shard, settings)
            }
            connected => connected,
        }
    })
}
