//! Buffers, files, sockets and channel ends of the backend that is chosen at run time.

use super::future::AnyFuture;
use super::{Any, dispatch, dispatch_future, dispatch_open, mixed_backends};
use crate::local::map;
use crate::traits::{Buf, Durability, File, Listener, Read, Receiver, Sender, Stream, TrySend};
use bytes::{Bytes, BytesMut};
use std::future::Future;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::ops::Range;
use std::path::Path;

impl<O: Buf, G: Buf> Buf for Any<O, G> {
    fn bytes(&self) -> &[u8] {
        dispatch!(self, buf => buf.bytes())
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        dispatch!(self, buf => buf.bytes_mut())
    }

    fn truncate(&mut self, len: usize) {
        dispatch!(self, buf => buf.truncate(len))
    }

    fn freeze(self, tail: &[u8]) -> Bytes {
        dispatch!(self, buf => buf.freeze(tail))
    }
}

impl<O: File, G: File> File for Any<O, G> {
    type Buf = Any<O::Buf, G::Buf>;

    fn write_at(
        &self,
        buf: Self::Buf,
        position: u64,
        durability: Durability,
    ) -> impl Future<Output = (io::Result<()>, Self::Buf)> + 'static {
        match (self, buf) {
            (Any::Own(file), Any::Own(buf)) => {
                let write = file.write_at(buf, position, durability);
                AnyFuture::own(map(write, |(result, buf)| (result, Any::Own(buf))))
            }
            (Any::Glommio(file), Any::Glommio(buf)) => {
                let write = file.write_at(buf, position, durability);
                AnyFuture::glommio(map(write, |(result, buf)| (result, Any::Glommio(buf))))
            }
            _ => mixed_backends(),
        }
    }

    fn read_at(&self, position: u64, len: usize) -> impl Future<Output = io::Result<Bytes>> + 'static {
        dispatch_future!(self, file => file.read_at(position, len))
    }

    fn read_at_idle_priority(
        &self,
        position: u64,
        len: usize,
    ) -> impl Future<Output = io::Result<Bytes>> + 'static {
        dispatch_future!(self, file => file.read_at_idle_priority(position, len))
    }

    fn read_into(
        &self,
        buf: Self::Buf,
        blocks: Range<usize>,
        position: u64,
    ) -> impl Future<Output = (io::Result<usize>, Self::Buf)> {
        match (self, buf) {
            (Any::Own(file), Any::Own(buf)) => {
                AnyFuture::own(map(file.read_into(buf, blocks, position), |(read, buf)| {
                    (read, Any::Own(buf))
                }))
            }
            (Any::Glommio(file), Any::Glommio(buf)) => {
                let read = file.read_into(buf, blocks, position);
                AnyFuture::glommio(map(read, |(read, buf)| (read, Any::Glommio(buf))))
            }
            _ => mixed_backends(),
        }
    }

    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static {
        dispatch_future!(self, file => file.sync_data())
    }

    fn drop_cache(&self) -> impl Future<Output = io::Result<()>> + 'static {
        dispatch_future!(self, file => file.drop_cache())
    }

    fn allocate(&self, position: u64, len: u64) -> impl Future<Output = io::Result<()>> + 'static {
        dispatch_future!(self, file => file.allocate(position, len))
    }

    fn truncate(&self, len: u64) -> impl Future<Output = io::Result<()>> + 'static {
        dispatch_future!(self, file => file.truncate(len))
    }

    fn size(&self) -> io::Result<u64> {
        dispatch!(self, file => file.size())
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        dispatch!(self, file => file.is_at(path))
    }
}

impl<O: Listener, G: Listener> Listener for Any<O, G> {
    type Stream = Any<O::Stream, G::Stream>;

    fn accept(&self) -> impl Future<Output = io::Result<Self::Stream>> {
        dispatch_open!(self, listener => listener.accept())
    }

    fn local_addr(&self) -> SocketAddr {
        dispatch!(self, listener => listener.local_addr())
    }

    fn close(&self) {
        dispatch!(self, listener => listener.close())
    }
}

impl<O: Stream, G: Stream> Stream for Any<O, G> {
    type Parts = Any<O::Parts, G::Parts>;

    fn read(&self, buf: BytesMut) -> impl Future<Output = (io::Result<Read>, BytesMut)> {
        dispatch_future!(self, stream => stream.read(buf))
    }

    fn write(&self, slices: Vec<Bytes>) -> impl Future<Output = (io::Result<()>, Vec<Bytes>)> {
        dispatch_future!(self, stream => stream.write(slices))
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        dispatch!(self, stream => stream.shutdown(how))
    }

    fn has_input_ended(&self) -> bool {
        dispatch!(self, stream => stream.has_input_ended())
    }

    fn peer_addr(&self) -> SocketAddr {
        dispatch!(self, stream => stream.peer_addr())
    }

    fn detach(self) -> Self::Parts {
        match self {
            Any::Own(stream) => Any::Own(stream.detach()),
            Any::Glommio(stream) => Any::Glommio(stream.detach()),
        }
    }
}

impl<T, O: Sender<T>, G: Sender<T>> Sender<T> for Any<O, G> {
    fn try_send(&self, value: T) -> Result<(), TrySend<T>> {
        dispatch!(self, sender => sender.try_send(value))
    }

    fn send(&self, value: T) -> impl Future<Output = Result<(), T>> {
        dispatch_future!(self, sender => sender.send(value))
    }
}

impl<T, O: Receiver<T>, G: Receiver<T>> Receiver<T> for Any<O, G> {
    fn recv(&self) -> impl Future<Output = Option<T>> {
        dispatch_future!(self, receiver => receiver.recv())
    }
}
