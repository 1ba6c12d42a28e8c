//! Both sides of the peer handshake: greetings, proofs of the secret, and a final status. Until it completes,
//! the other side is unauthenticated and gets a fixed-size buffer and a timeout. Between secured nodes it
//! runs inside TLS.
//!
//! ```text
//! initiator ── greeting ──► acceptor
//!           ◄── greeting ──
//!           ─── proof ────►            each proof is an HMAC of both greetings
//!           ◄── proof, or the reason for the rejection
//! ```

use crate::connection::{LinkError, LinkResult};
use crate::greeting::{GREETING_BYTES, Greeting, Purpose, refused};
use crate::roster::{Identity, Member, Roster};
use crate::secret::{PROOF_BYTES, Side, is_proven, prove};
use crate::security::{self, check_plaintext, secrets_of};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flumen_connection::{Link, starts_tls};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Read, Stream};
use flumen_model::node::limits::{PEER_HELLO_MS_MAX, PEER_INQUIRY_BYTES_MAX, PEER_REASON_BYTES_MAX};
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use std::net::SocketAddr;
use std::time::Duration;
use uuid::Uuid;

/// The first byte of the final status.
const ACCEPTED: u8 = 1;
/// Like `ACCEPTED`, for a directory that replaced a lost one under the same node id.
const ACCEPTED_REPLACEMENT: u8 = 2;
const REFUSED: u8 = 0;
/// The most that is read before the handshake completes.
const BUFFER_BYTES: usize = 1024;

const _: () =
    assert!(GREETING_BYTES + PROOF_BYTES <= BUFFER_BYTES && 3 + PEER_REASON_BYTES_MAX <= BUFFER_BYTES);

/// Requests the identity of the node at an address, before the cluster is formed or after this node has lost
/// its disk. Both nodes must know the secret.
///
/// # Errors
/// The connection times out, the other end is not a Flumen peer, or it does not know the secret.
pub async fn introduce<B: IoBackend>(backend: &B, roster: &Roster, address: SocketAddr) -> Result<Identity> {
    let established = call(backend, roster, &roster.me(), address, Purpose::Introduction).await?;
    let _ = established.stream.shutdown(std::net::Shutdown::Both);
    Ok(established.identity)
}

/// Verifies with a cluster member that it accepts this node's id and directory, before this node claims
/// membership elsewhere.
/// Returns whether this directory is a replacement, added after the cluster was formed.
///
/// # Errors
/// Those of [`introduce`], or the member knows this node id with another directory.
pub async fn verify_membership<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    address: SocketAddr,
    cluster: Uuid,
) -> Result<bool> {
    let me = Identity { cluster: Some(cluster), ..roster.me() };
    let established = call(backend, roster, &me, address, Purpose::Link(ShardId(0))).await?;
    let _ = established.stream.shutdown(std::net::Shutdown::Both);
    Ok(established.is_replacement)
}

/// Sends an inquiry to the node at an address, whichever cluster it is in: see
/// [`crate::PeerListener::set_inquiry_handler`].
/// Returns that node's identity and its response.
///
/// # Errors
/// Those of [`introduce`]; [`Code::Closed`] while it has no inquiry handler.
pub async fn inquire<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    address: SocketAddr,
    request: &[u8],
) -> Result<(Identity, Bytes)> {
    inquire_as(backend, roster, &roster.me(), address, request).await
}

/// Like [`inquire`], with an identity that this node does not have yet.
///
/// # Errors
/// Those of [`inquire`].
pub async fn inquire_as<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    me: &Identity,
    address: SocketAddr,
    request: &[u8],
) -> Result<(Identity, Bytes)> {
    let Established { stream, identity, unread, .. } =
        call(backend, roster, me, address, Purpose::Inquiry).await?;
    let accept = with_inquiry_timeout(backend, async {
        write_message(&stream, request).await?;
        read_message(&stream, unread).await
    })
    .await;
    let _ = stream.shutdown(std::net::Shutdown::Both);
    Ok((identity, accept?))
}

/// Applies the timeout of an inquiry.
pub(crate) async fn with_inquiry_timeout<B: IoBackend, T>(
    backend: &B,
    inquiry: impl Future<Output = Result<T>>,
) -> Result<T> {
    let late = |_| Err(Error::new(Code::Timeout, "the membership inquiry timed out"));
    timeout(backend, Duration::from_millis(2 * PEER_HELLO_MS_MAX), inquiry).await.unwrap_or_else(late)
}

/// Writes a length-prefixed request or response.
pub(crate) async fn write_message<S: Stream>(stream: &S, transcript: &[u8]) -> Result<()> {
    write(stream, [&(transcript.len() as u32).to_le_bytes(), transcript].concat().into()).await
}

/// Reads a length-prefixed request or response from an authenticated peer.
pub(crate) async fn read_message<S: Stream>(stream: &S, unread: BytesMut) -> Result<Bytes> {
    let mut received = HandshakeBuffer(unread);
    let bytes = received.take(stream, size_of::<u32>()).await?.get_u32_le() as usize;
    if bytes > PEER_INQUIRY_BYTES_MAX {
        return Err(refused(format!(
            "the peer's inquiry message of {bytes} bytes exceeds the limit of {PEER_INQUIRY_BYTES_MAX}"
        )));
    }
    received.0.reserve(bytes);
    received.take(stream, bytes).await
}

/// Connects to a member's shard at one of its addresses; after a failure, the next attempt uses another one.
/// Returns the stream and any bytes received after the handshake.
pub(crate) async fn connect<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    node: NodeId,
    (member, address): (&Member, SocketAddr),
    shard: ShardId,
) -> LinkResult<(Link<B>, BytesMut)> {
    let error = match call(backend, roster, &roster.me(), address, Purpose::Link(shard)).await {
        Ok(Established { stream, identity, unread, .. })
            if identity.node == Some(node) && identity.directory == member.directory =>
        {
            return Ok((stream, unread));
        }
        Ok(Established { identity: found, .. }) => {
            let found_node = found.node.map_or("a node without an id".into(), |node| format!("node {node}"));
            refused(format!(
                "{found_node} with data directory {} responded at {address}, but expected node {node} with \
                 {}; check its peer address",
                found.directory, member.directory
            ))
            .into()
        }
        Err(error) => error,
    };
    let is_in_use = roster.note_unreached(node, address);
    // A refused connection at an address that the node may never have used does not show that its process has
    // exited.
    Err(match error {
        LinkError::ProcessExited(_) if !is_in_use => closed(Error::from(error).message).into(),
        _ => error,
    })
}

/// An outbound connection after its handshake.
struct Established<S> {
    stream: S,
    identity: Identity,
    /// The peer knows this node's directory as a replacement, added after the cluster was formed.
    is_replacement: bool,
    /// Bytes received after the handshake.
    unread: BytesMut,
}

async fn call<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    me: &Identity,
    address: SocketAddr,
    purpose: Purpose,
) -> LinkResult<Established<Link<B>>> {
    roster.check_address(address)?;
    let handshake = async {
        let stream = security::connect(backend, roster, address).await?;
        let (identity, is_replacement, unread) = greet(backend, roster, me, &stream, purpose).await?;
        roster.note_features(&identity);
        roster.note_reached(&identity, address);
        Ok(Established { stream, identity, is_replacement, unread })
    };
    let limit = Duration::from_millis(PEER_HELLO_MS_MAX);
    let late = |_| Err(Error::new(Code::Timeout, format!("the connection to {address} timed out")).into());
    timeout(backend, limit, handshake).await.unwrap_or_else(late)
}

pub(crate) async fn greet<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    me: &Identity,
    stream: &Link<B>,
    purpose: Purpose,
) -> Result<(Identity, bool, BytesMut)> {
    let mine = Greeting::new(me, purpose, nonce(backend)).with_secured(roster.security().is_some());
    write(stream, Bytes::copy_from_slice(mine.bytes())).await?;
    let mut received = HandshakeBuffer::default();
    let theirs = Greeting::read(&received.take(stream, GREETING_BYTES).await?)?;
    mine.negotiate(&theirs)?;
    check_no_downgrade(stream, &mine, &theirs)?;
    if purpose == Purpose::Inquiry && theirs.purpose()? != purpose {
        return Err(refused(
            "the other node runs a release that does not support joining; upgrade all nodes first",
        ));
    }
    let transcript = [mine.bytes(), theirs.bytes()];
    let secret = secrets_of(roster, stream).swap_remove(0);
    write(stream, Bytes::copy_from_slice(&prove(secret.as_ref(), Side::Initiator, transcript))).await?;
    let status = received.take(stream, 1).await?.get_u8();
    if status == REFUSED {
        let bytes = usize::from(received.take(stream, 2).await?.get_u16_le()).min(PEER_REASON_BYTES_MAX);
        return Err(refused(printable(&received.take(stream, bytes).await?)));
    }
    let proof = received.take(stream, PROOF_BYTES).await?;
    match is_proven(secret.as_ref(), Side::Acceptor, transcript, &proof) {
        true => Ok((theirs.identity(), status == ACCEPTED_REPLACEMENT, received.0)),
        false => Err(wrong_secret(stream.is_tls())),
    }
}

/// Two secured nodes never use plaintext, whatever made the caller fall back to it. The proofs cover both
/// flags.
fn check_no_downgrade<B: IoBackend>(stream: &Link<B>, mine: &Greeting, theirs: &Greeting) -> Result<()> {
    if !stream.is_tls() && mine.is_secured() && theirs.is_secured() {
        return Err(closed("a TLS connection between two secured nodes was interrupted".into()));
    }
    Ok(())
}

/// The initiator of an accepted connection, and its purpose.
pub(crate) struct Caller {
    pub(crate) identity: Identity,
    pub(crate) purpose: Purpose,
    /// Bytes received after the handshake.
    pub(crate) unread: BytesMut,
}

/// Runs the acceptor's side of the handshake. An initiator that cannot prove the secret learns only this
/// node's identity. `local` is the address of the listener.
pub(crate) async fn accept<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    socket: B::Stream,
    local: SocketAddr,
) -> Result<(Link<B>, Caller)> {
    let (link, first_bytes) = security::accept(backend, roster, socket).await?;
    let received = first_bytes.map_or_else(HandshakeBuffer::default, HandshakeBuffer);
    let caller = authenticate(backend, roster, &link, received, local).await?;
    Ok((link, caller))
}

async fn authenticate<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    stream: &Link<B>,
    mut received: HandshakeBuffer,
    local: SocketAddr,
) -> Result<Caller> {
    let greeting = received.take_greeting(stream).await?;
    if starts_tls(&greeting) {
        return Err(refused(
            "the other end started TLS, but this node runs without --security; a secured node retries in \
             plaintext unless the cluster requires TLS",
        ));
    }
    let theirs = Greeting::read(&greeting)?;
    let purpose = theirs.purpose();
    let mine = Greeting::new(&roster.me(), purpose.clone().unwrap_or(Purpose::Introduction), nonce(backend))
        .with_secured(roster.security().is_some());
    write(stream, Bytes::copy_from_slice(mine.bytes())).await?;
    // No reason is sent: the initiator reaches the same result by itself.
    mine.negotiate(&theirs)?;
    check_no_downgrade(stream, &mine, &theirs)?;
    let purpose = purpose?;
    let transcript = [theirs.bytes(), mine.bytes()];
    let proof = received.take(stream, PROOF_BYTES).await?;
    let proven = secrets_of(roster, stream)
        .into_iter()
        .find(|secret| is_proven(secret.as_ref(), Side::Initiator, transcript, &proof));
    let transport = if stream.is_tls() { Ok(()) } else { check_plaintext(roster, local) };
    let allowed = transport.and_then(|()| match proven.is_some() {
        true => authorize(roster, &theirs.identity(), purpose),
        false => Err(wrong_secret(stream.is_tls())),
    });
    let mut verdict = BytesMut::new();
    match &allowed {
        Ok(is_replacement) => {
            verdict.put_u8(if *is_replacement { ACCEPTED_REPLACEMENT } else { ACCEPTED });
            verdict.put_slice(&prove(proven.flatten().as_ref(), Side::Acceptor, transcript));
        }
        Err(error) => {
            let reason = &error.message.as_bytes()[..error.message.len().min(PEER_REASON_BYTES_MAX)];
            verdict.put_u8(REFUSED);
            verdict.put_u16_le(reason.len() as u16);
            verdict.put_slice(reason);
        }
    }
    write(stream, verdict.freeze()).await?;
    allowed?;
    let identity = theirs.identity();
    roster.note_features(&identity);
    Ok(Caller { identity, purpose, unread: received.0 })
}

/// Checks that an authenticated node may connect for this purpose, and returns whether its directory is a
/// replacement.
fn authorize(roster: &Roster, identity: &Identity, purpose: Purpose) -> Result<bool> {
    match purpose {
        Purpose::Introduction | Purpose::Inquiry => Ok(false),
        Purpose::Link(shard) if shard.0 >= roster.me().shards => {
            Err(refused(format!("this node has no shard {shard}; it has {} shards", roster.me().shards)))
        }
        Purpose::Link(_) => roster.check_member(identity).map(|member| member.is_replacement),
    }
}

/// The bytes received from an unauthenticated peer. The buffer never grows.
struct HandshakeBuffer(BytesMut);

impl Default for HandshakeBuffer {
    fn default() -> HandshakeBuffer {
        HandshakeBuffer(BytesMut::with_capacity(BUFFER_BYTES))
    }
}

impl HandshakeBuffer {
    async fn take<S: Stream>(&mut self, stream: &S, bytes: usize) -> Result<Bytes> {
        while self.0.len() < bytes {
            self.read(stream).await?;
        }
        Ok(Bytes::copy_from_slice(&self.0.split_to(bytes)))
    }

    /// Returns early once the bytes cannot be a greeting, so that the connection is closed immediately.
    async fn take_greeting<S: Stream>(&mut self, stream: &S) -> Result<Bytes> {
        while self.0.len() < GREETING_BYTES && Greeting::may_begin(&self.0) {
            self.read(stream).await?;
        }
        let bytes = GREETING_BYTES.min(self.0.len());
        self.take(stream, bytes).await
    }

    async fn read<S: Stream>(&mut self, stream: &S) -> Result<()> {
        // Reclaims the space of the bytes that were split off.
        self.0.reserve(1);
        let (read, received) = stream.read(std::mem::take(&mut self.0)).await;
        self.0 = received;
        match read {
            Ok(Read::Bytes(_)) => Ok(()),
            Ok(Read::End) => Err(closed("the peer closed the connection during the handshake".into())),
            Err(error) => Err(closed(format!("the connection failed during the handshake: {error}"))),
        }
    }
}

async fn write<S: Stream>(stream: &S, bytes: Bytes) -> Result<()> {
    let (written, _) = stream.write(vec![bytes]).await;
    written.map_err(|error| closed(format!("the connection failed during the handshake: {error}")))
}

fn nonce<B: IoBackend>(backend: &B) -> [u8; 32] {
    let mut nonce = [0; 32];
    nonce.as_chunks_mut().0.fill_with(|| backend.entropy().to_le_bytes());
    nonce
}

/// Sanitizes a peer's rejection reason for the log.
fn printable(reason: &[u8]) -> String {
    String::from_utf8_lossy(reason).chars().map(|char| if char.is_control() { ' ' } else { char }).collect()
}

fn wrong_secret(is_tls: bool) -> Error {
    refused(match is_tls {
        true => {
            "the other node has another peer secret; give all nodes the same `peer-secret` in their \
             --security folders"
        }
        false => {
            "the other node has another secret, or none; give all nodes of the cluster the same secret file"
        }
    })
}

fn closed(message: String) -> Error {
    Error::new(Code::Closed, message)
}
