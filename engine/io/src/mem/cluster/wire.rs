//! The network between machines: their addresses, the state of each link, and all open connections, so that a
//! cut, a killed process or a power loss affects them. It draws no random numbers; random faults belong to
//! each machine's own network.

use super::MemConnection;
use crate::mem::net::Net;
use crate::mem::pipe::{self, End, Exposure, Hold, PipeHandle, Route};
use crate::mem::process::{Process, ProcessId};
use crate::mem::wait::Sleep;
use crate::mem::world::Inner as World;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The first retry delay of an unanswered connect. It doubles with each retry.
const RETRY_NANOS: u64 = 1_000_000_000;
/// Closed connections are pruned whenever the list reaches a multiple of this length.
const CONNECTIONS_KEPT: usize = 256;

/// The link from one machine to another, in that direction only. [`Link::default`] is a healthy link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// Nothing gets through: no bytes, EOF or reset. A sender can write until the buffers are full, and a
    /// connect waits. When the cut ends, the held data arrives.
    pub cut: bool,
    /// Connects are refused.
    pub refuses: bool,
    /// Extra latency.
    pub delay: Duration,
    /// The maximum random jitter on top, drawn for each send. Later bytes on the connection wait behind it.
    pub spread: Duration,
    /// The bandwidth per connection; zero is unlimited.
    pub bytes_per_second: u64,
}

impl Link {
    /// A link that delivers nothing.
    pub const CUT: Link = Link {
        cut: true,
        refuses: false,
        delay: Duration::ZERO,
        spread: Duration::ZERO,
        bytes_per_second: 0,
    };

    fn route(self) -> Route {
        Route {
            delay_nanos: self.delay.as_nanos() as u64,
            spread_nanos: self.spread.as_nanos() as u64,
            nanos_per_kib: 1_024_000_000_000u64.checked_div(self.bytes_per_second).unwrap_or(0),
        }
    }

    fn apply(self, pipe: &PipeHandle) {
        pipe.set_route(self.route());
        if self.cut { pipe.hold(Hold::Wire) } else { pipe.release(Hold::Wire) }
    }
}

struct MachineEntry {
    ip: IpAddr,
    world: Weak<World>,
    is_on: Cell<bool>,
}

/// The owner of one end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Endpoint {
    machine: usize,
    process: ProcessId,
}

struct Connection {
    client: Endpoint,
    server: Endpoint,
    /// From the client to the server.
    up: PipeHandle,
    down: PipeHandle,
    /// The machine that lost power while the connection was open.
    lost: Option<usize>,
}

impl Connection {
    fn is_between(&self, a: usize, b: usize) -> bool {
        let ends = (self.client.machine, self.server.machine);
        ends == (a, b) || ends == (b, a)
    }

    fn reset(&self) {
        self.up.reset();
        self.down.reset();
    }

    /// Whether a peer has sent data to a machine that has rebooted and no longer knows the connection.
    fn is_refused(&self) -> bool {
        let to_lost = if self.lost == Some(self.client.machine) { &self.down } else { &self.up };
        self.up.is_forgotten() && self.down.is_forgotten() && to_lost.is_waiting()
    }
}

#[derive(Default)]
pub(super) struct Wire {
    machines: RefCell<Vec<MachineEntry>>,
    links: RefCell<BTreeMap<(usize, usize), Link>>,
    connections: RefCell<Vec<Connection>>,
}

impl Wire {
    /// Adds the next machine.
    pub(super) fn join(&self, ip: IpAddr, world: Weak<World>) {
        self.machines.borrow_mut().push(MachineEntry { ip, world, is_on: Cell::new(true) });
    }

    pub(super) fn ip(&self, machine: usize) -> IpAddr {
        self.machines.borrow()[machine].ip
    }

    pub(super) fn link(&self, from: usize, to: usize) -> Link {
        self.links.borrow().get(&(from, to)).copied().unwrap_or_default()
    }

    /// Sets the link from one machine to another, for open connections too.
    pub(super) fn set_link(&self, from: usize, to: usize, link: Link) {
        self.links.borrow_mut().insert((from, to), link);
        for connection in &*self.connections.borrow() {
            match (connection.client.machine, connection.server.machine) {
                ends if ends == (from, to) => link.apply(&connection.up),
                ends if ends == (to, from) => link.apply(&connection.down),
                _ => {}
            }
        }
        self.refuse_forgotten();
    }

    /// Resets every connection between two machines, dropping the data in flight.
    pub(super) fn reset(&self, a: usize, b: usize) {
        let connections = self.connections.borrow();
        let open = connections.iter().filter(|connection| connection.lost.is_none());
        open.filter(|connection| connection.is_between(a, b)).for_each(Connection::reset);
    }

    /// The open connections that one machine has made to another.
    pub(super) fn connections(&self, client: usize, server: usize) -> Vec<MemConnection> {
        let connections = self.connections.borrow();
        connections
            .iter()
            .filter(|one| (one.client.machine, one.server.machine) == (client, server))
            .filter(|one| one.lost.is_none() && one.up.is_open())
            .map(|one| MemConnection { up: one.up.clone(), down: one.down.clone() })
            .collect()
    }

    /// The machine that a connect to `ip` reaches.
    fn server(&self, client: usize, ip: IpAddr) -> Option<usize> {
        if ip.is_loopback() || ip.is_unspecified() {
            return Some(client);
        }
        self.machines.borrow().iter().position(|entry| entry.ip == ip)
    }

    /// The extra round-trip time of a connect.
    fn extra_delay(&self, client: usize, ip: IpAddr) -> u64 {
        let delay = |from, to| self.link(from, to).delay.as_nanos() as u64;
        match self.server(client, ip) {
            Some(server) if server != client => delay(client, server) + delay(server, client),
            _ => 0,
        }
    }

    /// Connects or is refused; `None` if the server is unreachable.
    fn connect(&self, client: Endpoint, address: SocketAddr, exposure: Exposure) -> Option<io::Result<End>> {
        let machine = self.server(client.machine, address.ip())?;
        let there = self.link(client.machine, machine);
        let back = self.link(machine, client.machine);
        if there.cut || back.cut || !self.machines.borrow()[machine].is_on.get() {
            return None;
        }
        if there.refuses {
            return Some(Err(io::ErrorKind::ConnectionRefused.into()));
        }
        let is_local = machine == client.machine;
        let ip = if is_local { address.ip() } else { self.ip(client.machine) };
        let from = self.with_net(client.machine, |net| net.client_address(ip))?;
        let taken = self.with_net(machine, |net| net.accept_connect(from, address, exposure))?;
        Some(taken.map(|(end, process)| {
            let (up, down) = end.pipes();
            there.apply(&up);
            back.apply(&down);
            self.remember(Connection { client, server: Endpoint { machine, process }, up, down, lost: None });
            end
        }))
    }

    fn with_net<T>(&self, machine: usize, act: impl FnOnce(&mut Net) -> T) -> Option<T> {
        let world = self.machines.borrow()[machine].world.upgrade()?;
        let result = act(&mut world.net.borrow_mut());
        Some(result)
    }

    fn remember(&self, connection: Connection) {
        let mut connections = self.connections.borrow_mut();
        if connections.len().is_multiple_of(CONNECTIONS_KEPT) {
            connections.retain(|connection| connection.up.is_there());
        }
        connections.push(connection);
    }

    /// Closes the connections that a dead process left open.
    pub(super) fn process_gone(&self, process: ProcessId) {
        for connection in &*self.connections.borrow() {
            if connection.client.process == process {
                pipe::close(&connection.up, &connection.down);
            }
            if connection.server.process == process {
                pipe::close(&connection.down, &connection.up);
            }
        }
    }

    /// Powers a machine off: its peers receive nothing more.
    pub(super) fn power_lost(&self, machine: usize) {
        self.machines.borrow()[machine].is_on.set(false);
        for connection in &mut *self.connections.borrow_mut() {
            if (connection.client.machine == machine) != (connection.server.machine == machine) {
                connection.lost = Some(machine);
                for pipe in [&connection.up, &connection.down] {
                    pipe.hold(Hold::Power);
                    pipe.set_forgotten(false);
                }
            }
        }
    }

    /// Powers a machine on, and returns true if it was off. A peer that sends on a connection from before
    /// gets a reset.
    pub(super) fn power_on(&self, machine: usize) -> bool {
        let was_off = !self.machines.borrow()[machine].is_on.replace(true);
        if was_off {
            let connections = self.connections.borrow();
            for connection in connections.iter().filter(|connection| connection.lost == Some(machine)) {
                connection.up.set_forgotten(true);
                connection.down.set_forgotten(true);
            }
        }
        self.refuse_forgotten();
        was_off
    }

    fn refuse_forgotten(&self) {
        let connections = self.connections.borrow();
        connections.iter().filter(|connection| connection.is_refused()).for_each(Connection::reset);
    }
}

/// A machine's attachment to the cluster network.
pub(in crate::mem) struct Attachment {
    pub(super) wire: Rc<Wire>,
    pub(super) machine: usize,
}

impl Attachment {
    /// Rejects an address that belongs to another machine.
    pub(in crate::mem) fn check_own(&self, ip: IpAddr) -> io::Result<()> {
        let is_own = ip.is_loopback() || ip.is_unspecified() || ip == self.wire.ip(self.machine);
        if is_own { Ok(()) } else { Err(io::ErrorKind::AddrNotAvailable.into()) }
    }

    /// Connects to the machine with this address, retrying while it is unreachable until `limit` expires.
    pub(in crate::mem) async fn dial(
        &self,
        process: &Rc<Process>,
        address: SocketAddr,
        exposure: Exposure,
        limit: Duration,
    ) -> io::Result<End> {
        let client = Endpoint { machine: self.machine, process: process.id };
        let end = process.now().0.saturating_add(limit.as_nanos() as u64);
        let mut wait = RETRY_NANOS;
        loop {
            Sleep::new(Rc::clone(process), self.wire.extra_delay(self.machine, address.ip())).await;
            if let Some(answer) = self.wire.connect(client, address, exposure) {
                return answer;
            }
            let left = end.saturating_sub(process.now().0);
            if left == 0 {
                return Err(io::ErrorKind::TimedOut.into());
            }
            Sleep::new(Rc::clone(process), wait.min(left)).await;
            wait *= 2;
        }
    }
}
