//! A single raw connection with any number of requests in flight, for benchmarks and for clients that do
//! their own routing. It never retries and never chooses a shard.

use crate::blocking::socket::{
    failed, is_pause, open_socket, read_some, set_timeout, speaks_kafka, write_all,
};
use crate::core::connection::{Connection, Event};
use crate::core::moment::Moment;
use crate::security::{Security, is_security_refusal};
use crate::servers::Servers;
use crate::settings::Settings;
use bytes::{Buf, BytesMut};
use flumen_model::{Code, Error, RaftGroupId, Result, ShardId};
use flumen_wire::{Acks, HelloReply, HelloRequest, Request, decode_reply};
use std::collections::VecDeque;
use std::io::{ErrorKind, IoSlice, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

/// A connection on the caller's thread.
///
/// The server stops reading while 4,096 requests or 4 MiB of replies wait for it, so read replies before that
/// many are in flight. A login with a limited lifetime is renewed during sends and reads, so an idle
/// connection expires.
///
/// ```no_run
/// use flumen_client::blocking::RawConnection;
/// use flumen_client::core::connection::Event;
/// use flumen_client::model::{RaftGroupId, ShardId};
/// use flumen_client::wire::Acks;
///
/// # fn run(batch: &[u8]) -> flumen_client::model::Result<()> {
/// let mut connection = RawConnection::connect("127.0.0.1:9644", Some(ShardId(0)))?;
/// for _ in 0..16 {
///     connection.send_batch(RaftGroupId(16), Acks::Quorum, batch)?;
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
    opened_at: Instant,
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

    /// Like [`RawConnection::connect_with`], with TLS and a login. `address` is `host:port`.
    pub fn connect_secure(
        address: &str,
        shard: Option<ShardId>,
        settings: &Settings,
        security: &Security,
    ) -> Result<RawConnection> {
        RawConnection::greet_secure(
            address,
            &HelloRequest::new(&settings.client_id, shard),
            settings,
            security,
        )
    }

    /// Like [`RawConnection::connect_following_with`], with TLS and a login. `address` is `host:port`.
    pub fn connect_following_secure(
        address: &str,
        shard: Option<ShardId>,
        settings: &Settings,
        security: &Security,
    ) -> Result<RawConnection> {
        RawConnection::greet_secure(
            address,
            &HelloRequest::following(&settings.client_id, shard),
            settings,
            security,
        )
    }

    /// Connects to shard 0 of the first server that responds, and also returns its address.
    pub fn connect_first<'a>(servers: &'a Servers, settings: &Settings) -> Result<(&'a str, RawConnection)> {
        RawConnection::first_of(servers, |server| {
            RawConnection::connect_with(server, Some(ShardId(0)), settings)
        })
    }

    /// Like [`RawConnection::connect_first`], with TLS and a login.
    pub fn connect_first_secure<'a>(
        servers: &'a Servers,
        settings: &Settings,
        security: &Security,
    ) -> Result<(&'a str, RawConnection)> {
        RawConnection::first_of(servers, |server| {
            RawConnection::connect_secure(server, Some(ShardId(0)), settings, security)
        })
    }

    fn first_of(
        servers: &Servers,
        connect: impl Fn(&str) -> Result<RawConnection>,
    ) -> Result<(&str, RawConnection)> {
        let mut last = None;
        let mut refusal = None;
        for server in servers.addresses() {
            match connect(server) {
                Ok(connection) => return Ok((server, connection)),
                Err(error) if error.code == Code::AuthenticationFailed => refusal = Some(error),
                Err(error) if is_security_refusal(&error) => refusal = refusal.or(Some(error)),
                Err(error) => last = Some(error),
            }
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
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

    fn greet_secure(
        address: &str,
        hello: &HelloRequest,
        settings: &Settings,
        security: &Security,
    ) -> Result<RawConnection> {
        let core = Connection::open_secure(hello, security, Some(address), Moment::default())?;
        RawConnection::greet(address, core, settings)
    }

    fn greet(addr: impl ToSocketAddrs, mut core: Connection, settings: &Settings) -> Result<RawConnection> {
        let opened_at = Instant::now();
        let mut stream = open_socket(addr, settings.connect_timeout)?;
        set_timeout(&stream, Some(settings.connect_timeout))?;
        let hello = loop {
            let event = core.next_event();
            // After a TLS failure this is the alert, from which the node logs the cause.
            let written = write_all(&mut stream, core.outgoing());
            match event? {
                Some(Event::Opened(hello)) => break hello,
                Some(_) => {
                    return Err(Error::new(Code::InvalidRequest, "the server sent data before its hello"));
                }
                // A node that has closed the connection may have sent the reason first.
                None => read_some(&mut stream, &mut core).map_err(|error| written.err().unwrap_or(error))?,
            }
        };
        set_timeout(&stream, Some(settings.request_timeout))?;
        let header = BytesMut::with_capacity(64);
        let set_aside = VecDeque::new();
        Ok(RawConnection { stream, core, hello, header, set_aside, nonblocking: false, opened_at })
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

    /// Sends one batch with its header in a single write, and returns its correlation id. Only TLS copies it.
    /// [`Acks::None`] gets no response.
    pub fn send_batch(&mut self, raft_group: RaftGroupId, acks: Acks, batch: &[u8]) -> Result<u32> {
        self.renew_session()?;
        self.flush()?;
        let correlation = self.core.begin_batch(raft_group, acks, batch.len(), &mut self.header);
        let sent = match !self.core.is_direct() || self.core.outgoing().has_remaining() {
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
            self.core.queue_bytes(&[IoSlice::new(unsent_header), IoSlice::new(unsent_batch)]);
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
        self.renew_session()?;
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
                None => self.read()?,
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
            self.read()?;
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
        match self.read() {
            Ok(()) => self.buffered(),
            Err(error) if self.nonblocking && error.code == Code::Timeout => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn next_from_core(&mut self) -> Result<Option<Event>> {
        let was_logging_in = self.core.is_logging_in();
        let event = self.core.next_event()?;
        if was_logging_in {
            self.flush()?;
        }
        Ok(event)
    }

    fn read(&mut self) -> Result<()> {
        self.start_renewal()?;
        read_some(&mut self.stream, &mut self.core)
    }

    fn start_renewal(&mut self) -> Result<()> {
        if self.core.renewal_time().is_none() {
            return Ok(());
        }
        self.core.renew_session(Moment(self.opened_at.elapsed()));
        if self.core.is_logging_in() { self.flush() } else { Ok(()) }
    }

    /// Logs in again if that is due. In blocking mode it waits for the result, since a caller that sends
    /// without acks never reads.
    fn renew_session(&mut self) -> Result<()> {
        self.start_renewal()?;
        while self.core.is_logging_in() && !self.nonblocking {
            match self.next_from_core()? {
                Some(event) => self.set_aside.push_back(event),
                None if self.core.is_logging_in() => self.read()?,
                None => {}
            }
        }
        Ok(())
    }
}
