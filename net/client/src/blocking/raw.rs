//! A single raw connection with any number of requests in flight, for benchmarks and for clients that do
//! their own routing. It never retries and never chooses a shard.

use crate::blocking::socket::{
    failed, is_pause, open_socket, read_some, set_timeout, speaks_kafka, write_all,
};
use crate::core::connection::{Connection, Event};
use crate::servers::Servers;
use crate::settings::Settings;
use bytes::{Buf, BytesMut};
use flumen_model::{Code, Error, RaftGroupId, Result, ShardId};
use flumen_wire::{Acks, HelloReply, Request, decode_reply};
use std::collections::VecDeque;
use std::io::{ErrorKind, IoSlice, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// A connection on the caller's thread.
///
/// The server stops reading while 4,096 requests or 4 MiB of replies wait for it, so read replies before that many
/// are in flight.
///
/// ```no_run
/// use flumen_client::blocking::RawConnection;
/// use flumen_client::core::connection::Event;
/// use flumen_client::model::{GroupId, ShardId};
/// use flumen_client::wire::Acks;
///
/// # fn run(batch: &[u8]) -> flumen_client::model::Result<()> {
/// let mut connection = RawConnection::connect("127.0.0.1:9644", Some(ShardId(0)))?;
/// for _ in 0..16 {
///     connection.send_batch(GroupId(16), Acks::Quorum, batch)?;
/// }
/// while connection.in_flight() > 0 {
///     if let Event::Appended { correlation, result } = connection.recv()? {
///         println!("{correlation}: {:?}", result?.base_offset);
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct RawConnection {
    stream: TcpStream,
    core: Connection,
    hello: HelloReply,
    header: BytesMut,
    /// Events received while a call waited for its own response.
    set_aside: VecDeque<Event>,
    nonblocking: bool,
}

impl RawConnection {
    /// Connects and completes the handshake. With `shard` as `None` the server chooses;
    /// [`RawConnection::hello`] returns its choice.
    pub fn connect(addr: impl ToSocketAddrs, shard: Option<ShardId>) -> Result<RawConnection> {
        RawConnection::connect_with(addr, shard, &Settings::default())
    }

    /// Like [`RawConnection::connect`], with a custom client id and timeouts.
    pub fn connect_with(
        addr: impl ToSocketAddrs,
        shard: Option<ShardId>,
        settings: &Settings,
    ) -> Result<RawConnection> {
        RawConnection::greet(addr, Connection::open(&settings.client_id, shard)?, settings)
    }

    /// Like [`RawConnection::connect`], with the newest protocol version, which supports queues. The node
    /// then does not proxy requests for partitions that another node leads.
    pub fn connect_following(addr: impl ToSocketAddrs, shard: Option<ShardId>) -> Result<RawConnection> {
        RawConnection::connect_following_with(addr, shard, &Settings::default())
    }

    /// Like [`RawConnection::connect_following`], with a custom client id and timeouts.
    pub fn connect_following_with(
        addr: impl ToSocketAddrs,
        shard: Option<ShardId>,
        settings: &Settings,
    ) -> Result<RawConnection> {
        RawConnection::greet(addr, Connection::open_following(&settings.client_id, shard)?, settings)
    }

    /// Connects to shard 0 of the first server that responds, and also returns its address.
    pub fn connect_first<'a>(servers: &'a Servers, settings: &Settings) -> Result<(&'a str, RawConnection)> {
        let mut last = None;
        for server in servers.addresses() {
            match RawConnection::connect_with(&server[..], Some(ShardId(0)), settings) {
                Ok(connection) => return Ok((server, connection)),
                Err(error) => last = Some(error),
            }
        }
        let last = last.expect("there is at least one server");
        let is_one = servers.addresses().len() == 1;
        let message = match servers.addresses().iter().find(|server| speaks_kafka(server)) {
            Some(kafka) => {
                let none = if is_one { String::new() } else { format!("none of {servers} is reachable; ") };
                format!("{none}{kafka}: this is the Kafka port; the native port is 9644 by default")
            }
            None if is_one => last.message.to_string(),
            None => format!("none of {servers} is reachable; last error: {}", last.message),
        };
        Err(Error::new(last.code, message))
    }

    fn greet(addr: impl ToSocketAddrs, mut core: Connection, settings: &Settings) -> Result<RawConnection> {
        let mut stream = open_socket(addr, settings.connect_timeout)?;
        set_timeout(&stream, Some(settings.connect_timeout))?;
        write_all(&mut stream, core.outgoing())?;
        let hello = loop {
            match core.next_event()? {
                Some(Event::Opened(hello)) => break hello,
                Some(_) => {
                    unreachable!("no request was sent yet, and the connection rejects unexpected responses")
                }
                None => read_some(&mut stream, &mut core)?,
            }
        };
        set_timeout(&stream, Some(settings.request_timeout))?;
        let header = BytesMut::with_capacity(64);
        Ok(RawConnection { stream, core, hello, header, set_aside: VecDeque::new(), nonblocking: false })
    }

    /// The server's handshake response, which names the node and the shard.
    pub fn hello(&self) -> &HelloReply {
        &self.hello
    }

    /// The socket, for setting options and polling. Reading from or writing to it breaks the connection.
    pub fn socket(&self) -> &TcpStream {
        &self.stream
    }

    /// The number of requests without a response.
    pub fn in_flight(&self) -> usize {
        self.core.in_flight()
    }

    /// Sets the read and write timeout; `None` blocks indefinitely.
    pub fn set_timeout(&mut self, timeout: Option<Duration>) -> Result<()> {
        set_timeout(&self.stream, timeout)
    }

    /// Sets whether sends and [`RawConnection::poll`] return immediately. In that mode
    /// [`RawConnection::flush`] sends the bytes that the socket did not accept, and [`RawConnection::recv`]
    /// must not be used.
    pub fn set_nonblocking(&mut self, nonblocking: bool) -> Result<()> {
        self.stream.set_nonblocking(nonblocking).map_err(|error| failed("configure", &error))?;
        self.nonblocking = nonblocking;
        Ok(())
    }

    /// Sends one batch with its header in a single write, without a copy, and returns its correlation id.
    /// [`Acks::None`] gets no response.
    pub fn send_batch(&mut self, raft_group: RaftGroupId, acks: Acks, batch: &[u8]) -> Result<u32> {
        self.flush()?;
        let correlation = self.core.begin_batch(raft_group, acks, batch.len(), &mut self.header);
        let sent = match self.core.outgoing().has_remaining() {
            true => 0,
            false => match self.stream.write_vectored(&[IoSlice::new(&self.header), IoSlice::new(batch)]) {
                Ok(sent) => sent,
                Err(error) if is_pause(&error) && self.nonblocking => 0,
                Err(error) if error.kind() == ErrorKind::Interrupted => 0,
                Err(error) => return Err(failed("write to", &error)),
            },
        };
        let header_sent = sent.min(self.header.len());
        let unsent_header = &self.header[header_sent..];
        let unsent_batch = &batch[sent - header_sent..];
        if !unsent_header.is_empty() || !unsent_batch.is_empty() {
            let out = self.core.outgoing().pack();
            out.extend_from_slice(unsent_header);
            out.extend_from_slice(unsent_batch);
            self.flush()?;
        }
        Ok(correlation)
    }

    /// Queues one batch without writing it, so that one [`RawConnection::flush`] sends several.
    pub fn queue_batch(&mut self, raft_group: RaftGroupId, acks: Acks, batch: bytes::Bytes) -> u32 {
        self.core.send_batch(raft_group, acks, batch)
    }

    /// Sends a request and returns its correlation id.
    pub fn send<R: Request>(&mut self, request: &R) -> Result<u32> {
        let correlation = self.core.send(request)?;
        self.flush()?;
        Ok(correlation)
    }

    /// Sends a request and waits for its response. Other events are kept for [`RawConnection::recv`].
    pub fn call<R: Request>(&mut self, request: &R) -> Result<R::Reply> {
        let sent_as = self.send(request)?;
        loop {
            match self.next_from_core()? {
                Some(Event::Reply { correlation, body, .. }) if correlation == sent_as => {
                    return decode_reply::<R>(&body);
                }
                Some(Event::Appended { correlation, result }) if correlation == sent_as => {
                    return Err(result.err().unwrap_or_else(|| {
                        Error::new(Code::Unsupported, "batches are sent with send_batch, not with call")
                    }));
                }
                Some(other) => self.set_aside.push_back(other),
                None => read_some(&mut self.stream, &mut self.core)?,
            }
        }
    }

    /// Writes the queued bytes; in non-blocking mode, as many as the socket accepts.
    pub fn flush(&mut self) -> Result<()> {
        match write_all(&mut self.stream, self.core.outgoing()) {
            Err(error) if self.nonblocking && error.code == Code::Timeout => Ok(()),
            result => result,
        }
    }

    /// Waits for the next event. One read can yield many.
    pub fn recv(&mut self) -> Result<Event> {
        loop {
            if let Some(event) = self.buffered()? {
                return Ok(event);
            }
            read_some(&mut self.stream, &mut self.core)?;
        }
    }

    /// The next event that was already read, without a system call.
    pub fn buffered(&mut self) -> Result<Option<Event>> {
        match self.set_aside.pop_front() {
            Some(event) => Ok(Some(event)),
            None => self.next_from_core(),
        }
    }

    /// The next event, after at most one read. It blocks unless the connection is in non-blocking mode.
    pub fn poll(&mut self) -> Result<Option<Event>> {
        if let Some(event) = self.buffered()? {
            return Ok(Some(event));
        }
        match read_some(&mut self.stream, &mut self.core) {
            Ok(()) => self.buffered(),
            Err(error) if self.nonblocking && error.code == Code::Timeout => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn next_from_core(&mut self) -> Result<Option<Event>> {
        self.core.next_event()
    }
}
