//! The files with a node's peer secret, and with those that it accepts during a rotation.

use super::{invalid, read_text};
use crate::file_names::{ACCEPTED_SECRETS, PEER_SECRET};
use flumen_model::{HEX, Result};
use flumen_node::{Secret, SecurityConfig};
use ring::hmac;
use std::path::Path;
use std::sync::Arc;

/// The message that a peer secret signs to give the probe token.
const PROBE_LABEL: &[u8] = b"flumen health probe";

pub(super) struct SecretFiles {
    pub(super) own: Secret,
    /// During a rotation, the old secret and then the new one.
    accepted: Vec<Secret>,
    probe_tokens: Vec<String>,
}

impl SecretFiles {
    pub(super) fn read(folder: &Path) -> Result<SecretFiles> {
        let own_path = folder.join(PEER_SECRET);
        let accepted_path = folder.join(ACCEPTED_SECRETS);
        let own = read_text(&own_path)?;
        let accepted = if accepted_path.exists() { read_text(&accepted_path)? } else { String::new() };
        let accepted = Vec::from_iter(accepted.lines().map(str::trim).filter(|line| !line.is_empty()));
        let parse = |text: &str, path: &Path| {
            Secret::from_file(text.as_bytes())
                .map_err(|error| invalid(format!("{}: {}", path.display(), error.message)))
        };
        let probe_token = |secret: &&str| {
            HEX.encode(
                hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), PROBE_LABEL).as_ref(),
            )
        };
        Ok(SecretFiles {
            own: parse(&own, &own_path)?,
            accepted: accepted.iter().map(|line| parse(line, &accepted_path)).collect::<Result<_>>()?,
            probe_tokens: [own.as_str()].iter().chain(&accepted).map(probe_token).collect(),
        })
    }

    /// The last step of an unfinished rotation.
    pub(super) fn rotation_step(&self) -> Option<&'static str> {
        (self.accepted.len() > 1).then(|| if self.accepted[0] == self.own { "begin" } else { "switch" })
    }

    /// Returns whether the node had other secrets.
    pub(super) fn apply(&self, config: &SecurityConfig) -> bool {
        config.peer_secrets.replace(self.own.clone(), self.accepted.clone());
        *config.node.login.probe_tokens.swap(Arc::new(self.probe_tokens.clone())) != self.probe_tokens
    }
}
