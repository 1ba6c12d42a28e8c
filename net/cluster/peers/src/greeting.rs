//! The greeting, the first message of both sides of a peer connection, and the compatibility check. Its
//! layout never changes, so that nodes of any two releases can tell which of them needs an upgrade. No I/O.

use crate::roster::Identity;
use flumen_model::node::features::Level;
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use uuid::Uuid;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The first bytes of every greeting.
const MAGIC: [u8; 8] = *b"FLMNPEER";
/// The oldest and newest supported version of the protocol after the handshake.
const VERSIONS: (u16, u16) = (1, 1);

/// The flag of a node that supports TLS.
const SECURED: u8 = 1;
/// The flag of [`Identity::accepts_loss`].
const ACCEPTS_LOSS: u8 = 2;

/// The size of a greeting.
pub(crate) const GREETING_BYTES: usize = size_of::<Greeting>();

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Frames for a shard.
    Link(ShardId),
    /// Only an exchange of identities.
    Introduction,
    /// One request and response: to join the cluster, or to get its member list.
    Inquiry,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub(crate) struct Greeting {
    magic: [u8; 8],
    version_min: U16,
    version_max: U16,
    /// 1 is a link, 2 an introduction, 3 an inquiry. The acceptor's greeting repeats it.
    purpose: U16,
    shard: U16,
    features_needed: U64,
    features_known: U64,
    cluster: [u8; 16],
    directory: [u8; 16],
    node: U32,
    batch_bytes_max: U32,
    shards: U16,
    flags: u8,
    reserved: [u8; 5],
    nonce: [u8; 32],
}

const _: () = assert!(GREETING_BYTES == 112, "nodes of all releases read this");

impl Greeting {
    /// `nonce` must never be reused.
    pub(crate) fn new(me: &Identity, purpose: Purpose, nonce: [u8; 32]) -> Greeting {
        let (purpose, shard) = match purpose {
            Purpose::Link(shard) => (1, shard.0),
            Purpose::Introduction => (2, 0),
            Purpose::Inquiry => (3, 0),
        };
        Greeting {
            magic: MAGIC,
            version_min: VERSIONS.0.into(),
            version_max: VERSIONS.1.into(),
            purpose: purpose.into(),
            shard: shard.into(),
            features_needed: me.features_needed.into(),
            features_known: me.features_known.into(),
            cluster: me.cluster.unwrap_or_default().into_bytes(),
            directory: me.directory.into_bytes(),
            node: me.node.map_or(0, |node| node.0).into(),
            batch_bytes_max: me.batch_bytes_max.into(),
            shards: me.shards.into(),
            flags: if me.accepts_loss { ACCEPTS_LOSS } else { 0 },
            reserved: [0; 5],
            nonce,
        }
    }

    /// Announces whether this node supports TLS.
    pub(crate) fn with_secured(self, is_secured: bool) -> Greeting {
        Greeting { flags: self.flags & !SECURED | if is_secured { SECURED } else { 0 }, ..self }
    }

    pub(crate) fn is_secured(&self) -> bool {
        self.flags & SECURED != 0
    }

    /// Whether these bytes are a prefix of a greeting. Any other connection is closed immediately.
    pub(crate) fn may_begin(bytes: &[u8]) -> bool {
        bytes.iter().zip(MAGIC).all(|(byte, magic)| *byte == magic)
    }

    /// Parses the greeting at the start of `bytes`.
    pub(crate) fn read(bytes: &[u8]) -> Result<Greeting> {
        match Greeting::read_from_prefix(bytes) {
            Ok((greeting, _)) if greeting.magic == MAGIC => Ok(greeting),
            _ => Err(refused("the other end is not a Flumen peer; check that this is a peer address")),
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.as_bytes()
    }

    pub(crate) fn identity(&self) -> Identity {
        let node = NodeId(self.node.get());
        Identity {
            cluster: Some(Uuid::from_bytes(self.cluster)).filter(|id| !id.is_nil()),
            node: Some(node).filter(|node| node.0 != 0),
            directory: Uuid::from_bytes(self.directory),
            shards: self.shards.get(),
            batch_bytes_max: self.batch_bytes_max.get(),
            features_needed: self.features_needed.get(),
            features_known: self.features_known.get(),
            accepts_loss: self.flags & ACCEPTS_LOSS != 0,
        }
    }

    /// The purpose of the connection.
    pub(crate) fn purpose(&self) -> Result<Purpose> {
        match self.purpose.get() {
            1 => Ok(Purpose::Link(ShardId(self.shard.get()))),
            2 => Ok(Purpose::Introduction),
            3 => Ok(Purpose::Inquiry),
            other => {
                Err(refused(format!("this node does not support connections of purpose {other}; upgrade it")))
            }
        }
    }

    /// Checks that this node (`self`) is compatible with `other`, and returns the protocol version to use.
    /// Both sides reach the same result, unless the other is too old to have the check of the oldest level.
    pub(crate) fn negotiate(&self, other: &Greeting) -> Result<u16> {
        let local = self.versions();
        let remote = other.versions();
        let version = local.1.min(remote.1);
        if version < local.0.max(remote.0) {
            let outdated = if remote.1 < local.0 { "the other node" } else { "this node" };
            return Err(refused(format!(
                "the other node supports peer protocol versions {} to {} and this node {} to {}: \
                 upgrade {outdated}",
                remote.0, remote.1, local.0, local.1
            )));
        }
        if !Level::OLDEST.is_in(other.features_known.get()) {
            let oldest = Level::OLDEST;
            return Err(refused(format!(
                "the other node runs a release before {oldest}; upgrade the cluster to {oldest} first, or upgrade \
                 with all nodes stopped"
            )));
        }
        for (needed, known, outdated) in [
            (other.features_needed, self.features_known, "this node"),
            (self.features_needed, other.features_known, "the other node"),
        ] {
            let missing = needed.get() & !known.get();
            if missing != 0 {
                return Err(refused(format!(
                    "the cluster uses features {missing:#x}: upgrade {outdated}, which lacks them"
                )));
            }
        }
        if !matches!(self.purpose()?, Purpose::Link(_)) {
            return Ok(version);
        }
        match (self.identity().cluster, other.identity().cluster) {
            (Some(local), Some(remote)) if local == remote => Ok(version),
            (None, _) => Err(Error::new(Code::NotReady, "this node belongs to no cluster yet")),
            (_, None) => Err(Error::new(Code::NotReady, "the other node belongs to no cluster yet")),
            (Some(local), Some(remote)) => Err(refused(format!(
                "the other node belongs to cluster {remote} and this node to {local}; check the peer \
                 addresses of both"
            ))),
        }
    }

    fn versions(&self) -> (u16, u16) {
        (self.version_min.get(), self.version_max.get())
    }
}

/// An error that closes the connection.
pub(crate) fn refused(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidRequest, message)
}

/// Whether a handshake has failed because one of the nodes has no cluster yet, as while a cluster forms.
pub(crate) fn is_still_forming(error: &Error) -> bool {
    error.code == Code::NotReady
}

#[cfg(test)]
mod tests;
