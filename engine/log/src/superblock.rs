//! The superblock of a data directory: its identity, its format, and the parameters that were fixed when it
//! was formatted. There are two one-block copies, `super.A` and `super.B`, which are written alternately. A
//! corrupt copy is restored from the other. A directory with a newer format is rejected.

mod features;
mod keeper;
mod member;
mod shard_layout;

pub use flumen_model::node::features::{
    FEATURES_KNOWN, FEATURES_OF_DIRECTORIES, FEATURES_OF_MEMBERS, Feature, Level,
};
pub use keeper::SuperblockKeeper;
pub use member::{FIRST_MEMBERS_MAX, Member};
pub use shard_layout::ShardLayout;

use flumen_io::{Access, Buf, Durability, File, IoBackend};
use flumen_model::node::limits::{BLOCK_BYTES, NAME_BYTES_MAX};
use flumen_model::{Code, Error, Result};
use rkyv::rancor::Failure;
use rkyv::ser::writer::Buffer;
use std::io::ErrorKind;
use std::path::Path;
use uuid::Uuid;

/// The directory format that this build writes once it is finalized, and the newest that it reads.
pub const FORMAT_VERSION: u32 = 1;
const MAGIC: [u8; 8] = *b"FLUMEN\0S";
const COPIES: [&str; 2] = ["super.A", "super.B"];

/// The contents of a data directory's superblock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Superblock {
    /// Incremented with every write. The copy with the higher number is newer.
    pub sequence: u64,
    /// The directory format of the build that wrote this.
    pub format_version: u32,
    /// The oldest format version whose readers may open the directory.
    pub reader_version_min: u32,
    /// The format that may be written. It is 1 in every release so far, since they use feature bits instead.
    pub finalized_version: u32,
    /// The enabled features, all of which a reader must support.
    pub features: u64,
    /// The random id that seeds every checksum in the directory.
    pub directory_id: Uuid,
    /// The cluster id; nil for a standalone node.
    pub cluster_id: Uuid,
    /// For a directory that began as a backup, the node that it was taken from; otherwise empty.
    pub node_name: String,
    /// The number of shards, which never falls.
    pub shards: u16,
    /// The data directory of each shard.
    pub layout: ShardLayout,
    /// The number of files that each shard's journal was formatted with.
    pub journal_files: u32,
    /// The size of each journal file.
    pub journal_file_bytes: u64,
    /// The wall-clock time at which the directory was formatted.
    pub created_ms: i64,
    /// The node's identity in its cluster. It is stored only if [`Feature::Cluster`] is enabled.
    pub member: Option<Member>,
}

/// The on-disk layout of the superblock. The field order is part of the format. In all future versions `crc`,
/// `magic`, `format_version` and `reader_version_min` keep their positions, and the CRC covers the rest of
/// the block.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Layout {
    /// CRC-32C of bytes 4..4096.
    crc: u32,
    format_version: u32,
    magic: [u8; 8],
    reader_version_min: u32,
    finalized_version: u32,
    sequence: u64,
    features: u64,
    directory_id: [u8; 16],
    cluster_id: [u8; 16],
    created_ms: i64,
    journal_file_bytes: u64,
    journal_files: u32,
    shards: u16,
    node_name_len: u16,
    node_name: [u8; 256],
}

const LAYOUT_BYTES: usize = 352;
const _: () =
    assert!(size_of::<ArchivedLayout>() == LAYOUT_BYTES, "the superblock is flat and has no padding");
const _: () = assert!(NAME_BYTES_MAX <= 256, "a name fits its field");

impl Superblock {
    /// Encodes into a block.
    ///
    /// # Panics
    /// If the node name exceeds [`NAME_BYTES_MAX`], which the configuration check prevents.
    fn encode(&self, block: &mut [u8]) {
        let name = self.node_name.as_bytes();
        assert!(name.len() <= NAME_BYTES_MAX, "a node name of {} bytes", name.len());
        let mut node_name = [0; 256];
        node_name[..name.len()].copy_from_slice(name);

        let layout = Layout {
            crc: 0,
            format_version: self.format_version,
            magic: MAGIC,
            reader_version_min: self.reader_version_min,
            finalized_version: self.finalized_version,
            sequence: self.sequence,
            features: self.features,
            directory_id: self.directory_id.into_bytes(),
            cluster_id: self.cluster_id.into_bytes(),
            created_ms: self.created_ms,
            journal_file_bytes: self.journal_file_bytes,
            journal_files: self.journal_files,
            shards: self.shards,
            node_name_len: name.len() as u16,
            node_name,
        };

        // The checksum covers the whole block, and the fields of disabled features must be zero.
        block.fill(0);
        rkyv::api::serialize_using::<_, Failure>(&layout, &mut Buffer::from(&mut block[..LAYOUT_BYTES]))
            .expect("a block holds the superblock");
        if let Some(member) = self.member.as_ref().filter(|_| self.has(Feature::Cluster)) {
            member.encode(block);
        }
        self.layout.encode(block);

        let crc = crc32c::crc32c(&block[4..]);
        block[..4].copy_from_slice(&crc.to_le_bytes());
    }

    /// Decodes a copy; `None` if the block holds no valid superblock. For a format that this build cannot
    /// read, only the version fields are reliable.
    fn decode(block: &[u8]) -> Option<Superblock> {
        let block = block.get(..BLOCK_BYTES)?;
        let layout = rkyv::access::<ArchivedLayout, Failure>(&block[..LAYOUT_BYTES]).ok()?;
        if layout.magic != MAGIC || layout.crc != crc32c::crc32c(&block[4..]) {
            return None;
        }
        let name_len = usize::from(u16::from(layout.node_name_len));
        let name = layout.node_name.get(..name_len).filter(|name| name.len() <= NAME_BYTES_MAX);
        let node_name = match name.and_then(|name| std::str::from_utf8(name).ok()) {
            Some(name) => name.to_owned(),
            // A newer format may use this field differently, and is rejected by the version check.
            None if u32::from(layout.reader_version_min) > FORMAT_VERSION => String::new(),
            None => return None,
        };
        let superblock = Superblock {
            sequence: layout.sequence.into(),
            format_version: layout.format_version.into(),
            reader_version_min: layout.reader_version_min.into(),
            finalized_version: layout.finalized_version.into(),
            features: layout.features.into(),
            directory_id: Uuid::from_bytes(layout.directory_id),
            cluster_id: Uuid::from_bytes(layout.cluster_id),
            node_name,
            shards: layout.shards.into(),
            layout: match u64::from(layout.features) & Feature::ShardLayout.bit() {
                0 => ShardLayout::default(),
                _ => ShardLayout::decode(block),
            },
            journal_files: layout.journal_files.into(),
            journal_file_bytes: layout.journal_file_bytes.into(),
            created_ms: layout.created_ms.into(),
            member: None,
        };
        if !superblock.has(Feature::Cluster) || superblock.reader_version_min > FORMAT_VERSION {
            return Some(superblock);
        }
        Some(Superblock { member: Member::decode(block)?, ..superblock })
    }

    /// Whether a feature is enabled.
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.features)
    }

    /// Rejects a format that this build cannot read.
    fn check(&self, dir: &Path) -> Result<()> {
        if self.reader_version_min > FORMAT_VERSION {
            let message = format!(
                "{} was written in format {} and needs a reader of format {} or newer, but this build \
                 reads up to {}; run a newer version of Flumen",
                dir.display(),
                self.format_version,
                self.reader_version_min,
                FORMAT_VERSION
            );
            return Err(Error::new(Code::Unsupported, message));
        }

        // The directory may hold anything that an enabled feature writes, which this build would take for
        // corruption.
        let unknown = self.features & !FEATURES_KNOWN;
        if unknown != 0 {
            let message = format!(
                "{} was written in format {} with features {unknown:#x} that this build (format {}) \
                 does not support; run a newer version of Flumen",
                dir.display(),
                self.format_version,
                FORMAT_VERSION
            );
            return Err(Error::new(Code::Unsupported, message));
        }
        Ok(())
    }

    /// Loads the newest intact copy of a data directory's superblock, and restores a corrupt or missing copy
    /// from it. Both copies are durable when this returns. Returns `None` if formatting never completed.
    ///
    /// # Errors
    /// The format is too new, both copies are corrupt, or an I/O error occurs.
    pub async fn load<B: IoBackend>(backend: &B, dir: &Path) -> Result<Option<Superblock>> {
        let Some((newest, corrupt)) = Superblock::read(backend, dir).await? else { return Ok(None) };
        // The process that wrote the copies may have been killed before its fsync. After a power loss the
        // directory would then look unformatted.
        for name in COPIES.into_iter().filter(|name| !corrupt.contains(name)) {
            let path = dir.join(name);
            let file =
                backend.open(&path, Access::READ).await.map_err(|error| failed(&path, "open", &error))?;
            file.sync_data().await.map_err(|error| failed(&path, "fsync", &error))?;
        }
        backend.sync_dir(dir).await.map_err(|error| failed(dir, "fsync", &error))?;
        for name in corrupt {
            tracing::warn!(copy = name, dir = %dir.display(),
                "a superblock copy is corrupt; restoring it from the other copy");
            newest.write(backend, dir, name).await?;
        }
        Ok(Some(newest))
    }

    /// Like [`Superblock::load`], but writes nothing. It also returns the names of the corrupt copies.
    ///
    /// # Errors
    /// As [`Superblock::load`], except for write errors.
    pub async fn read<B: IoBackend>(
        backend: &B,
        dir: &Path,
    ) -> Result<Option<(Superblock, Vec<&'static str>)>> {
        let mut copies = Vec::with_capacity(COPIES.len());
        for name in COPIES {
            copies.push(read(backend, &dir.join(name)).await?);
        }
        let decoded: Vec<_> =
            copies.iter().map(|copy| copy.as_deref().and_then(Superblock::decode)).collect();
        let Some(newest) = decoded.iter().flatten().max_by_key(|copy| copy.sequence).cloned() else {
            // The second copy is created after the first is durable, so its absence means that formatting was
            // interrupted.
            if copies[1].is_none() {
                return Ok(None);
            }
            let message = format!(
                "both copies of the superblock in {} are corrupt; restore the directory from a backup \
                 (docs/recovery.md)",
                dir.display()
            );
            return Err(Error::new(Code::Corrupt, message));
        };
        newest.check(dir)?;
        let corrupt = COPIES.into_iter().zip(&decoded).filter(|(_, copy)| copy.is_none());
        Ok(Some((newest, corrupt.map(|(name, _)| name).collect())))
    }

    /// Durably writes both copies of a new directory's superblock, one after the other.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn create<B: IoBackend>(&self, backend: &B, dir: &Path) -> Result<()> {
        for name in COPIES {
            self.write(backend, dir, name).await?;
        }
        Ok(())
    }

    /// Increments the sequence number and durably writes the next of the two copies.
    ///
    /// # Errors
    /// An I/O error. The other copy stays intact.
    pub async fn store<B: IoBackend>(&mut self, backend: &B, dir: &Path) -> Result<()> {
        self.sequence += 1;
        self.write(backend, dir, COPIES[(self.sequence % 2) as usize]).await
    }

    async fn write<B: IoBackend>(&self, backend: &B, dir: &Path, name: &str) -> Result<()> {
        let path = dir.join(name);
        let failed = |error| failed(&path, "write", &error);
        let file = backend.open(&path, Access::WRITE).await.map_err(failed)?;
        let mut buf = backend.buf(BLOCK_BYTES);
        self.encode(buf.bytes_mut());
        let (result, _) = file.write_at(buf, 0, Durability::Volatile).await;
        result.map_err(failed)?;
        file.sync_data().await.map_err(failed)?;
        backend.sync_dir(dir).await.map_err(failed)
    }
}

/// Reads one copy; `None` if the file is missing or empty. An unreadable copy is treated as corrupt.
async fn read<B: IoBackend>(backend: &B, path: &Path) -> Result<Option<Vec<u8>>> {
    let file = match backend.open(path, Access::READ).await {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(path, "open", &error)),
    };
    // A copy whose fsync failed must not be read from the page cache. The journal scan warns if the cache
    // cannot be dropped.
    let _ = file.drop_cache().await;
    match file.read_at(0, BLOCK_BYTES).await {
        Ok(bytes) if bytes.is_empty() => Ok(None),
        Ok(bytes) => Ok(Some(bytes.to_vec())),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "failed to read a superblock copy");
            Ok(Some(Vec::new()))
        }
    }
}

fn failed(path: &Path, action: &str, error: &std::io::Error) -> Error {
    Error::new(Code::LogFailed, format!("failed to {action} {}: {error}; check the disk", path.display()))
}

#[cfg(test)]
mod tests;
