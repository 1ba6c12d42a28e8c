//! The driver that runs an engine on the caller's thread: it opens the sockets, moves the bytes and waits on
//! the sockets directly. A single connection is read with a plain blocking read, so a response needs no
//! poll.

use crate::blocking::connecting::{ConnectState, Connecting};
use crate::blocking::socket::{failed, gone, read_error, write_all};
use crate::core::moment::{Moment, earlier};
use crate::core::session::{Engine, SocketId};
use crate::fork::Process;
use crate::target::Target;
use bytes::Buf;
use flumen_model::{Code, Error, Result};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::BTreeMap;
use std::io::Read;
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// The shortest wait.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// How long a write blocks before the engine runs again.
const WRITE_TIMEOUT: Duration = Duration::from_millis(20);

#[derive(Debug)]
struct Socket {
    stream: TcpStream,
    /// The read timeout that is currently set on the socket.
    read_timeout: Duration,
    /// Since when the socket has accepted no bytes.
    full_since: Option<Instant>,
}

/// An engine with its sockets and its clock.
#[derive(Debug)]
pub(crate) struct Driver<E> {
    engine: E,
    origin: Instant,
    sockets: BTreeMap<SocketId, Socket>,
    connecting: BTreeMap<SocketId, Connecting>,
    /// The number of connection attempts that were abandoned without a response.
    timed_out_connects: usize,
    pub(super) process: Process,
}

impl<E: Engine> Driver<E> {
    pub(crate) fn new(target: &Target, mut engine: E) -> Driver<E> {
        target.apply_to(engine.session());
        let (sockets, connecting) = (BTreeMap::new(), BTreeMap::new());
        Driver {
            engine,
            origin: Instant::now(),
            sockets,
            connecting,
            timed_out_connects: 0,
            process: Process::current(),
        }
    }

    pub(crate) fn engine(&mut self) -> &mut E {
        &mut self.engine
    }

    pub(crate) fn now(&self) -> Moment {
        Moment(self.origin.elapsed())
    }

    /// Runs until `ready` returns a value, or returns `None` at `until`.
    pub(crate) fn run<T>(
        &mut self,
        until: Option<Moment>,
        mut ready: impl FnMut(&mut E, Moment) -> Option<T>,
    ) -> Option<T> {
        let mut state = false;
        loop {
            let now = self.now();
            self.engine.step(now);
            let found = ready(&mut self.engine, now);
            let changed = self.open_and_close(now) | self.write();
            if found.is_some() {
                return found;
            }
            if until.is_some_and(|until| until <= now) {
                // Even with a zero timeout, read the data that has already arrived.
                if std::mem::replace(&mut state, true) || !self.poll_ready() {
                    return None;
                }
            } else if !changed {
                let next = earlier(self.engine.deadline(now), until);
                self.wait(next.map(|next| now.until(next)));
            }
        }
    }

    /// Makes as much progress as possible without waiting.
    pub(crate) fn turn(&mut self) {
        self.run(Some(Moment::default()), |_, _| None::<()>);
    }

    /// Like `turn`, but reads all available data before checking timeouts: a response that is waiting in a
    /// socket is not late.
    pub(crate) fn catch_up(&mut self) {
        while self.poll_ready() {
            self.open_and_close(self.now());
        }
        self.turn();
    }

    /// Reads the available data without waiting. Returns false if there was none.
    fn poll_ready(&mut self) -> bool {
        if self.sockets.is_empty() && self.connecting.is_empty() {
            return false;
        }
        self.take_ready(Some(Duration::ZERO))
    }

    /// Opens the sockets that are due and closes the abandoned ones. Returns whether there were any.
    fn open_and_close(&mut self, now: Moment) -> bool {
        let mut changed = false;
        while let Some(socket) = self.engine.session().next_given_up() {
            self.sockets.remove(&socket);
            self.timed_out_connects += usize::from(self.connecting.remove(&socket).is_some());
            changed = true;
        }
        while let Some((socket, _)) = self.engine.session().next_connect(now) {
            changed = true;
            let address = self.engine.session().address(socket).expect("the session has a bootstrap address");
            match self.process.check().and_then(|()| Connecting::begin(&address, self.timed_out_connects)) {
                Ok(connecting) => drop(self.connecting.insert(socket, connecting)),
                Err(error) => self.lost(socket, error),
            }
        }
        changed
    }

    /// Handles an event on a connecting socket.
    fn check_connecting(&mut self, socket: SocketId, connecting: Connecting) {
        match self
            .process
            .check()
            .and_then(|()| connecting.check())
            .and_then(|state| self.apply_connect_state(socket, state))
        {
            Ok(()) => {}
            Err(error) => self.lost(socket, error),
        }
    }

    fn apply_connect_state(&mut self, socket: SocketId, state: ConnectState) -> Result<()> {
        let stream = match state {
            ConnectState::Connected(stream) => stream,
            ConnectState::InProgress(connecting) => {
                self.connecting.insert(socket, connecting);
                return Ok(());
            }
        };
        stream.set_write_timeout(Some(WRITE_TIMEOUT)).map_err(|error| failed("configure", &error))?;
        let now = self.now();
        if self.engine.session().connected(socket, now) {
            self.sockets.insert(socket, Socket { stream, read_timeout: Duration::ZERO, full_since: None });
        }
        Ok(())
    }

    fn lost(&mut self, socket: SocketId, error: Error) {
        let now = self.now();
        self.sockets.remove(&socket);
        self.engine.session().lost(socket, error, now);
    }

    /// Writes all queued bytes. While a socket is full the engine runs, so that it can fail over. Returns whether it ran.
    pub(crate) fn write(&mut self) -> bool {
        let mut has_run = false;
        while !self.try_write() {
            self.poll_ready();
            let now = self.now();
            self.engine.step(now);
            self.open_and_close(now);
            has_run = true;
        }
        has_run
    }

    /// Returns false if a socket is full.
    fn try_write(&mut self) -> bool {
        let timeout = self.engine.session().settings().request_timeout;
        let (mut lost, mut is_done) = (Vec::new(), true);
        for (id, socket) in &mut self.sockets {
            let Some(out) = self.engine.session().outgoing(*id).filter(|out| out.has_remaining()) else {
                continue;
            };
            let bytes = out.remaining();
            let written = self.process.check().and_then(|()| write_all(&mut socket.stream, out));
            socket.full_since.take_if(|_| out.remaining() < bytes);
            let Err(error) = written else { continue };
            if error.code == Code::Timeout
                && socket.full_since.get_or_insert_with(Instant::now).elapsed() < timeout
            {
                is_done = false;
            } else {
                lost.push((*id, error));
            }
        }
        lost.into_iter().for_each(|(id, error)| self.lost(id, error));
        is_done
    }

    /// Waits for data or the timeout.
    fn wait(&mut self, wait: Option<Duration>) {
        let wait = wait.map(|wait| wait.max(WAIT_MIN));
        match (self.sockets.len(), self.connecting.is_empty()) {
            (0, true) => std::thread::sleep(wait.unwrap_or(WAIT_MIN)),
            (1, true) => {
                let id = *self.sockets.keys().next().expect("there is one");
                self.read(id, wait);
            }
            _ => drop(self.take_ready(wait)),
        }
    }

    /// Reads the readable sockets and advances the connecting ones. Returns false if none was ready.
    fn take_ready(&mut self, wait: Option<Duration>) -> bool {
        let ready = self.poll(wait);
        for id in &ready {
            match self.connecting.remove(id) {
                Some(connecting) => self.check_connecting(*id, connecting),
                None => self.read(*id, None),
            }
        }
        !ready.is_empty()
    }

    /// The sockets that are ready.
    fn poll(&self, wait: Option<Duration>) -> Vec<SocketId> {
        let connected = self.sockets.iter().map(|(id, one)| (id, PollFd::new(&one.stream, PollFlags::IN)));
        let connecting =
            self.connecting.iter().map(|(id, one)| (id, PollFd::new(&one.stream, PollFlags::OUT)));
        let (ids, mut fds): (Vec<&SocketId>, Vec<_>) = connected.chain(connecting).unzip();
        let wait = wait.and_then(|wait| Timespec::try_from(wait).ok());
        // An interrupted poll counts as a short one.
        let _ = poll(&mut fds, wait.as_ref());
        let ready = ids.into_iter().zip(&fds).filter(|(_, fd)| !fd.revents().is_empty());
        ready.map(|(id, _)| *id).collect()
    }

    /// Does one read, blocking for at most `wait`.
    fn read(&mut self, id: SocketId, wait: Option<Duration>) {
        // A response on another socket may have closed this one.
        let Some(socket) = self.sockets.get_mut(&id) else { return };
        let Some(buffer) = self.engine.session().room(id) else { return };
        if let Err(error) = self.process.check() {
            return self.lost(id, error);
        }
        if let Err(error) = socket.wait_at_most(wait) {
            return self.lost(id, failed("configure", &error));
        }
        match socket.stream.read(buffer) {
            Ok(0) => self.lost(id, gone()),
            Ok(bytes) => {
                let now = self.now();
                self.engine.session().received(id, bytes, now);
            }
            Err(error) => {
                if let Some(error) = read_error(&error) {
                    self.lost(id, error);
                }
            }
        }
    }
}

impl Socket {
    /// Sets the read timeout, rounded down to avoid a system call for every small change. Waking early is
    /// harmless.
    fn wait_at_most(&mut self, wait: Option<Duration>) -> std::io::Result<()> {
        let millis = wait.unwrap_or(Duration::from_secs(3600)).as_millis().max(1) as u64;
        let rounded = Duration::from_millis(1 << millis.ilog2());
        if rounded != self.read_timeout {
            self.stream.set_read_timeout(Some(rounded))?;
            self.read_timeout = rounded;
        }
        Ok(())
    }
}
