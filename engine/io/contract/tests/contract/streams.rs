//! Contract tests for connected streams.

use super::{Fixture, eventually, poll_once_and_drop};
use bytes::{Bytes, BytesMut};
use flumen_io::local::{join2, timeout};
use flumen_io::{IoBackend, Listener, Machine, Read, Stream};
use std::assert_matches;
use std::cell::Cell;
use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, SocketAddrV4};
use std::rc::Rc;
use std::time::Duration;

pub(crate) const LOCALHOST: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0));

/// More data than any backend's socket buffers hold.
const SLICES: usize = 64;
const SLICE_BYTES: usize = 256 * 1024;

/// The two ends of one connection.
pub(crate) async fn connected<B: IoBackend>(backend: &B) -> (B::Stream, B::Stream) {
    let listener = backend.listen(LOCALHOST).await.unwrap();
    let (client, server) = join2(backend.connect(listener.local_addr()), listener.accept()).await;
    (client.unwrap(), server.unwrap())
}

pub(crate) async fn send<S: Stream>(stream: &S, bytes: &[u8]) -> io::Result<()> {
    let (sent, slices) = stream.write(vec![Bytes::copy_from_slice(bytes)]).await;
    assert!(slices.is_empty(), "the vector is returned empty");
    sent
}

pub(crate) async fn read_exactly<S: Stream>(stream: &S, len: usize) -> Vec<u8> {
    let mut buf = BytesMut::with_capacity(len);
    while buf.len() < len {
        let (read, back) = stream.read(buf).await;
        buf = back;
        assert!(matches!(read.unwrap(), Read::Bytes(1..)), "ended after {} bytes", buf.len());
        assert!(buf.len() <= len, "a read stays within the capacity");
        // Reallocate exactly, in case the allocator rounded the capacity up.
        let rest = len - buf.len();
        let mut exact = BytesMut::with_capacity(buf.len() + rest);
        exact.extend_from_slice(&buf);
        buf = exact;
    }
    buf.to_vec()
}

async fn is_at_end<S: Stream>(stream: &S) -> bool {
    matches!(stream.read(BytesMut::with_capacity(16)).await.0, Ok(Read::End))
}

/// A byte pattern that identifies its position: its period matches no buffer or slice size.
fn pattern(len: usize) -> Bytes {
    (0..len).map(|i| (i % 251) as u8 ^ (i / 251) as u8).collect::<Vec<u8>>().into()
}

pub(crate) fn bytes_arrive_in_order<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, server) = connected(&backend).await;
        let sent = pattern(100_000);
        let mut slices = Vec::new();
        let mut rest = sent.clone();
        for len in (0..).map(|n| n * 7 % 1000) {
            slices.push(rest.split_to(len.min(rest.len())));
            if rest.is_empty() {
                break;
            }
        }
        let (written, got) = join2(client.write(slices), read_exactly(&server, sent.len())).await;
        written.0.unwrap();
        assert!(got == sent, "bytes arrived out of order");
        assert!(written.1.is_empty() && written.1.capacity() > 0, "the vector is returned for reuse");
    });
}

pub(crate) fn a_slow_reader_applies_backpressure<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, server) = connected(&backend).await;
        let slice = pattern(SLICE_BYTES);
        let written = Rc::new(Cell::new(false));
        let slices = vec![slice.clone(); SLICES];
        let flag = Rc::clone(&written);
        let writer = backend.spawn(async move {
            client.write(slices).await.0.unwrap();
            flag.set(true);
        });
        backend.sleep(Duration::from_millis(50)).await;
        assert!(!written.get(), "{} bytes were written without backpressure", SLICES * SLICE_BYTES);
        let mut buf = BytesMut::with_capacity(64 * 1024);
        let mut position = 0;
        loop {
            let (read, back) = server.read(buf).await;
            buf = back;
            if read.unwrap() == Read::End {
                break;
            }
            for part in buf.chunks(4096) {
                let at = position % SLICE_BYTES;
                let first = part.len().min(SLICE_BYTES - at);
                assert!(
                    part[..first] == slice[at..at + first] && part[first..] == slice[..part.len() - first]
                );
                position += part.len();
            }
            buf.clear();
        }
        assert_eq!(position, SLICES * SLICE_BYTES);
        writer.await;
    });
}

pub(crate) fn each_direction_shuts_down_separately<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, server) = connected(&backend).await;
        send(&client, b"question").await.unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        assert_eq!(read_exactly(&server, 8).await, b"question");
        assert!(is_at_end(&server).await);
        send(&server, b"answer").await.unwrap();
        server.shutdown(Shutdown::Write).unwrap();
        assert_eq!(read_exactly(&client, 6).await, b"answer");
        assert!(is_at_end(&client).await && is_at_end(&client).await, "end of stream is permanent");
        assert!(send(&client, b"late").await.is_err(), "a write after shutdown fails");
    });
}

pub(crate) fn the_end_is_seen_without_a_read<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, server) = connected(&backend).await;
        send(&client, b"unread").await.unwrap();
        assert_eq!(read_exactly(&server, 2).await, b"un");
        assert!(!server.has_input_ended());
        drop(client);
        eventually(&backend, "the end of the input", || server.has_input_ended()).await;
        assert_eq!(read_exactly(&server, 4).await, b"read");
    });
}

pub(crate) fn a_dropped_read_loses_nothing<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, server) = connected(&backend).await;
        let sent = pattern(20_000);
        let task = backend.clone();
        let bytes = sent.clone();
        let writer = backend.spawn(async move {
            for part in bytes.chunks(100) {
                send(&client, part).await.unwrap();
                task.sleep(Duration::from_micros(100)).await;
            }
            client
        });
        let mut got = BytesMut::new();
        while got.len() < sent.len() {
            let read = server.read(BytesMut::with_capacity(256));
            if let Ok((read, part)) = timeout(&backend, Duration::from_micros(60), read).await {
                assert_matches!(read.unwrap(), Read::Bytes(_));
                got.extend_from_slice(&part);
            }
        }
        assert!(got == sent, "bytes were lost or duplicated");
        writer.await;
    });
}

pub(crate) fn a_reset_ends_a_write<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, server) = connected(&backend).await;
        let slices = vec![pattern(SLICE_BYTES); SLICES];
        let writer = backend.spawn(async move { client.write(slices).await.0 });
        read_exactly(&server, 1000).await;
        drop(server);
        assert!(writer.await.is_err(), "a write to a closed peer fails");
    });
}

pub(crate) fn shutdown_wakes_a_waiting_read<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, _server) = connected(&backend).await;
        let client = Rc::new(client);
        let reading = Rc::clone(&client);
        let reader = backend.spawn(async move { is_at_end(&*reading).await });
        backend.sleep(Duration::from_millis(5)).await;
        client.shutdown(Shutdown::Both).unwrap();
        assert!(timeout(&backend, Duration::from_secs(10), reader).await.unwrap());
    });
}

pub(crate) fn shutdown_wakes_a_waiting_write<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, _server) = connected(&backend).await;
        let client = Rc::new(client);
        let writing = Rc::clone(&client);
        let slices = vec![pattern(SLICE_BYTES); SLICES];
        let writer = backend.spawn(async move { writing.write(slices).await.0 });
        backend.sleep(Duration::from_millis(20)).await;
        client.shutdown(Shutdown::Both).unwrap();
        assert!(timeout(&backend, Duration::from_secs(10), writer).await.unwrap().is_err());
    });
}

pub(crate) fn both_directions_run_at_once<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, server) = connected(&backend).await;
        let bytes = pattern(2_000_000);
        let ends = [client, server].map(Rc::new);
        let mut tasks = Vec::new();
        for end in &ends {
            let reading = Rc::clone(end);
            let writing = Rc::clone(end);
            let sent = bytes.clone();
            let len = bytes.len();
            let writer = backend.spawn(async move { writing.write(vec![sent]).await.0.unwrap() });
            let reader = backend.spawn(async move {
                let mut got = BytesMut::with_capacity(len + 1);
                while got.len() < len {
                    let (read, back) = reading.read(got).await;
                    read.unwrap();
                    got = back;
                }
                got
            });
            tasks.push((writer, reader));
        }
        for (writer, reader) in tasks {
            writer.await;
            assert!(reader.await == bytes);
        }
    });
}

pub(crate) fn a_dropped_write_closes_the_stream<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, server) = connected(&backend).await;
        poll_once_and_drop(client.write(vec![pattern(SLICE_BYTES); SLICES])).await;
        assert!(send(&client, b"half a frame may lie before this").await.is_err());
        let ended = Cell::new(false);
        let mut buf = BytesMut::with_capacity(64 * 1024);
        while !ended.get() {
            buf.clear();
            let (read, back) = server.read(buf).await;
            buf = back;
            ended.set(!matches!(read, Ok(Read::Bytes(_))));
        }
        eventually(&backend, "end of stream", || ended.get()).await;
    });
}

pub(crate) fn the_end_is_seen_when_it_arrives_with_the_last_bytes<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let (client, server) = connected(&backend).await;
        let finish = async {
            backend.sleep(Duration::from_millis(5)).await;
            send(&client, b"x").await.unwrap();
            client.shutdown(Shutdown::Write).unwrap();
        };
        let ((read, _), ()) = join2(server.read(BytesMut::with_capacity(64)), finish).await;
        assert_eq!(read.unwrap(), Read::Bytes(1));
        assert_eq!(timeout(&backend, Duration::from_secs(5), is_at_end(&server)).await, Ok(true));
    });
}
