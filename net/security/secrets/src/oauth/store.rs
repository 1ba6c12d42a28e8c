//! The copy of the identity provider's keys in the data directory, for a start while the provider is down.

use flumen_model::{HEX, UnixMillis};
use flumen_sasl::KeySet;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// A start ignores older keys, which the provider may have withdrawn. It covers a long weekend.
pub(super) const AGE_MS_MAX: i64 = 4 * 24 * 3600 * 1000;

pub(super) struct KeyStore {
    path: PathBuf,
    /// A hash of the URL, which may hold a secret.
    source: String,
}

#[derive(Serialize, Deserialize)]
struct StoredKeys {
    source: String,
    loaded_ms: i64,
    jwks: String,
}

impl KeyStore {
    pub(super) fn new(data: &Path, url: &str) -> KeyStore {
        KeyStore {
            path: data.join("oauth-keys.json"),
            source: HEX.encode(digest(&SHA256, url.as_bytes()).as_ref()),
        }
    }

    /// The keys and the time of their download, if they are recent and from the same URL.
    pub(super) fn read(&self, now: UnixMillis) -> Option<(KeySet, UnixMillis)> {
        let stored: StoredKeys = serde_json::from_slice(&fs::read(&self.path).ok()?).ok()?;
        let is_usable =
            stored.source == self.source && now.0.abs_diff(stored.loaded_ms) <= AGE_MS_MAX.unsigned_abs();
        is_usable.then_some((KeySet::parse(stored.jwks.as_bytes()).ok()?, UnixMillis(stored.loaded_ms)))
    }

    pub(super) fn write(&self, document: &[u8], loaded: UnixMillis) -> io::Result<()> {
        let jwks = flumen_model::text::decode(document)?.into_owned();
        let stored = StoredKeys { source: self.source.clone(), loaded_ms: loaded.0, jwks };
        let temporary = self.path.with_extension("new");
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(&serde_json::to_vec(&stored)?)?;
        file.sync_all()?;
        fs::rename(temporary, &self.path)?;
        self.path.parent().map_or(Ok(()), |data| File::open(data)?.sync_all())
    }
}
