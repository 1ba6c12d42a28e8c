//! A connection's byte stream, plain or encrypted. A plain link adds one branch to each operation of its
//! socket.

use crate::tls::{TlsSession, TlsStream};
use bytes::{Bytes, BytesMut};
use flumen_io::{IoBackend, Read, Stream};
use flumen_tls::{ClientCertificate, NodeTls};
use pin_project_lite::pin_project;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// A socket, and its TLS session if it has one. The end of the stream is [`Read::End`] with or without a
/// close_notify: many clients send none, and every protocol here detects a truncated frame.
pub struct Link<B: IoBackend> {
    socket: B::Stream,
    tls: Option<Box<TlsStream<B>>>,
}

/// A [`Link`] in transit to another core, including the bytes that it has received and not yet returned.
pub struct LinkParts<Socket> {
    socket: Socket,
    tls: Option<Box<TlsSession>>,
}

impl<B: IoBackend> Link<B> {
    /// A link without TLS.
    pub fn plain(socket: B::Stream) -> Link<B> {
        Link { socket, tls: None }
    }

    /// A link whose handshake is complete.
    pub(crate) fn encrypted(backend: &B, socket: B::Stream, session: Box<TlsSession>) -> Link<B> {
        Link { socket, tls: Some(Box::new(TlsStream::new(backend.clone(), session))) }
    }

    /// Adopts a link that another core has released with [`Stream::detach`].
    pub fn adopt(backend: &B, parts: LinkParts<B::Parts>) -> io::Result<Link<B>> {
        let socket = backend.adopt(parts.socket)?;
        Ok(match parts.tls {
            Some(session) => Link::encrypted(backend, socket, session),
            None => Link::plain(socket),
        })
    }

    /// Whether the link is encrypted.
    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The client's verified certificate, on a link from a [`crate::TlsAcceptor`].
    pub fn client_certificate(&self) -> Option<Arc<ClientCertificate>> {
        self.tls.as_ref()?.certificate.clone()
    }

    /// Whether the other end's certificate has been revoked since the handshake.
    pub fn is_revoked(&self, node: &NodeTls) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_revoked(node))
    }

    /// A value that only the two ends of this TLS session know (RFC 9266). `None` on a plain link, and
    /// random on one from a [`crate::TlsAcceptor`].
    pub fn channel_binding(&self) -> Option<[u8; 32]> {
        self.tls.as_ref().map(|tls| tls.channel_binding())
    }

    /// Sends TLS's close_notify, without which OpenSSL clients log an error. This is a write, and the last
    /// one. It waits only briefly for a peer that does not read, and does nothing on a plain link.
    pub async fn finish(&self) {
        if let Some(tls) = &self.tls {
            Box::pin(tls.finish(&self.socket)).await;
        }
    }

    #[cfg(test)]
    pub(crate) fn tls_parts(&self) -> (&B::Stream, &TlsStream<B>) {
        (&self.socket, self.tls.as_ref().expect("the link is encrypted"))
    }
}

impl<B: IoBackend> Stream for Link<B> {
    type Parts = LinkParts<B::Parts>;

    fn read(&self, buf: BytesMut) -> impl Future<Output = (io::Result<Read>, BytesMut)> {
        match &self.tls {
            None => Operation::Plain { future: self.socket.read(buf) },
            Some(tls) => Operation::Tls { future: Box::pin(tls.read(&self.socket, buf)) },
        }
    }

    fn write(&self, slices: Vec<Bytes>) -> impl Future<Output = (io::Result<()>, Vec<Bytes>)> {
        match &self.tls {
            None => Operation::Plain { future: self.socket.write(slices) },
            Some(tls) => Operation::Tls { future: Box::pin(tls.write(&self.socket, slices)) },
        }
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        self.socket.shutdown(how)
    }

    fn has_input_ended(&self) -> bool {
        self.socket.has_input_ended()
    }

    fn peer_addr(&self) -> SocketAddr {
        self.socket.peer_addr()
    }

    fn detach(self) -> Self::Parts {
        LinkParts { socket: self.socket.detach(), tls: self.tls.map(|tls| tls.into_session()) }
    }
}

pin_project! {
    /// A read or a write. The TLS future is boxed, to keep its state out of the tasks of plain connections.
    #[project = Projection]
    enum Operation<P, T> {
        Plain { #[pin] future: P },
        Tls { future: Pin<Box<T>> },
    }
}

impl<P: Future, T: Future<Output = P::Output>> Future for Operation<P, T> {
    type Output = P::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<P::Output> {
        match self.project() {
            Projection::Plain { future } => future.poll(cx),
            Projection::Tls { future } => future.as_mut().poll(cx),
        }
    }
}
