//! A machine's network: listening addresses, latency, and the drawing of connection faults. `pipe` implements
//! connections and the effects of faults; the cluster's `wire` implements the links between machines.

use super::faults::{NetFaults, Rate};
use super::injector::{Fault, FaultInjector};
use super::pipe::{End, Exposure, Hold, PipeHandle, Route, SendFault};
use super::process::ProcessId;
use crate::local::LocalQueue;
use crate::rng::Rng;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

/// The accept backlog, as in the real backends.
const BACKLOG: usize = 4096;
const FIRST_EPHEMERAL_PORT: u16 = 32_768;
/// The range of one-way latency, in nanoseconds.
const DELAY_NANOS: (u64, u64) = (10_000, 60_000);
/// The default timeout of a lost connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Net {
    rng: Rng,
    injector: Rc<FaultInjector>,
    /// Each listener's process and accept queue.
    listeners: BTreeMap<SocketAddr, (ProcessId, LocalQueue<End>)>,
    next_port: u16,
    connections: u64,
    /// The pipes that are cut temporarily, each with the fault that cut it.
    cut: Vec<(Fault, PipeHandle)>,
}

/// A fault of a connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectFault {
    Refused,
    /// The connect gets no response and times out after this long.
    Lost(Duration),
}

impl Net {
    pub(super) fn new(rng: Rng, injector: Rc<FaultInjector>) -> Net {
        Net {
            rng,
            injector,
            listeners: BTreeMap::new(),
            next_port: FIRST_EPHEMERAL_PORT,
            connections: 0,
            cut: Vec::new(),
        }
    }

    pub(super) fn reseed(&mut self, rng: Rng) {
        self.rng = rng;
        self.connections = 0;
        self.cut.clear();
    }

    /// Applies new fault settings: cuts whose rate is now zero end.
    pub(super) fn faults_changed(&mut self) {
        let (one_way, both) = {
            let faults = self.injector.faults();
            (faults.net.one_way_cut.per_million, faults.net.black_hole.per_million)
        };
        let heals = |fault: &Fault| if *fault == Fault::OneWayCut { one_way == 0 } else { both == 0 };
        let (healed, cut) = std::mem::take(&mut self.cut).into_iter().partition(|(fault, _)| heals(fault));
        self.cut = cut;
        for (_, pipe) in healed {
            pipe.release(Hold::Fault);
        }
    }

    /// Draws whether a new connection is exposed to faults.
    pub(super) fn exposure(&mut self, server: SocketAddr) -> Exposure {
        self.connections += 1;
        let draw = self.injector.below(Fault::HitConnection, 1_000_000) as u32;
        let exposure = Exposure { id: self.connections, draw, port: server.port() };
        if is_hit(&self.injector.faults().net, exposure) {
            let id = exposure.id;
            self.injector
                .record(Fault::HitConnection, id, || format!("connection {id} is exposed to faults"));
        }
        exposure
    }

    /// Draws whether this fault hits the connection, which must be exposed.
    fn triggers(&self, fault: Fault, exposure: Exposure, rate: impl FnOnce(&NetFaults) -> Rate) -> bool {
        let faults = self.injector.faults();
        let triggers = is_hit(&faults.net, exposure) && self.injector.draws(fault, rate(&faults.net));
        if triggers {
            self.injector.record(fault, exposure.id, || format!("connection {}", exposure.id));
        }
        triggers
    }

    /// The timeout of an unanswered connect.
    pub(super) fn connect_timeout(&self) -> Duration {
        let timeout = self.injector.faults().net.connect_timeout;
        if timeout.is_zero() { CONNECT_TIMEOUT } else { timeout }
    }

    /// Draws the fault of a connect, if any.
    pub(super) fn connect_fault(&self, exposure: Exposure) -> Option<ConnectFault> {
        if self.triggers(Fault::RefusedConnect, exposure, |net| net.refused_connect) {
            return Some(ConnectFault::Refused);
        }
        if self.triggers(Fault::LostConnect, exposure, |net| net.lost_connect) {
            return Some(ConnectFault::Lost(self.connect_timeout()));
        }
        None
    }

    /// Draws the fault of a send of `len` bytes, if any, with its effect.
    pub(super) fn send_fault(&self, end: &End, len: usize) -> Option<(Fault, SendFault)> {
        let exposure = end.exposure();
        if !is_hit(&self.injector.faults().net, exposure) || end.is_cut() {
            return None;
        }
        if self.triggers(Fault::Reset, exposure, |net| net.reset) {
            return Some((Fault::Reset, SendFault::Reset));
        }
        if self.triggers(Fault::BrokenSend, exposure, |net| net.broken_send) {
            return Some((
                Fault::BrokenSend,
                SendFault::Break(self.injector.below(Fault::BrokenSend, len as u64) as usize),
            ));
        }
        if self.triggers(Fault::HalfClose, exposure, |net| net.half_close) {
            return Some((Fault::HalfClose, SendFault::HalfClose));
        }
        if self.triggers(Fault::OneWayCut, exposure, |net| net.one_way_cut) {
            return Some((Fault::OneWayCut, SendFault::Cut));
        }
        if self.triggers(Fault::BlackHole, exposure, |net| net.black_hole) {
            return Some((Fault::BlackHole, SendFault::CutBoth));
        }
        if self.triggers(Fault::Dead, exposure, |net| net.dead) {
            return Some((Fault::Dead, SendFault::CutBoth));
        }
        if self.triggers(Fault::NetStall, exposure, |net| net.stall) {
            let max = self.injector.faults().net.stall_max;
            return Some((Fault::NetStall, SendFault::Stall(self.injector.tail_nanos(Fault::NetStall, max))));
        }
        None
    }

    /// Remembers a cut, so that it can end when its fault is disabled.
    pub(super) fn was_cut(&mut self, fault: Fault, pipe: PipeHandle) {
        if fault != Fault::Dead {
            self.cut.push((fault, pipe));
        }
    }

    /// Draws a one-way latency, in nanoseconds.
    pub(super) fn delay(&mut self) -> u64 {
        self.rng.between(DELAY_NANOS.0, DELAY_NANOS.1)
    }

    /// Draws the extra latency of a route.
    pub(super) fn extra_delay(&mut self, route: Route) -> u64 {
        let spread = if route.spread_nanos == 0 { 0 } else { self.rng.below(route.spread_nanos + 1) };
        route.delay_nanos + spread
    }

    /// Draws how many of the available bytes a read returns: usually all, sometimes fewer, occasionally one.
    pub(super) fn fragment(&mut self, there: usize) -> usize {
        match self.rng.below(8) {
            0 => 1,
            1 | 2 => self.rng.between(1, there as u64) as usize,
            _ => there,
        }
    }

    fn ephemeral_port(&mut self) -> u16 {
        let port = self.next_port;
        self.next_port = port.checked_add(1).unwrap_or(FIRST_EPHEMERAL_PORT);
        port
    }

    /// Starts listening; port 0 picks a free port. Returns the address and the accept queue.
    pub(super) fn listen(
        &mut self,
        mut address: SocketAddr,
        owner: ProcessId,
    ) -> io::Result<(SocketAddr, LocalQueue<End>)> {
        if address.port() == 0 {
            address.set_port(self.ephemeral_port());
        }
        let overlaps = |other: &SocketAddr| {
            other.port() == address.port()
                && (other.ip() == address.ip()
                    || other.ip().is_unspecified()
                    || address.ip().is_unspecified())
        };
        if self.listeners.keys().any(overlaps) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let queue = LocalQueue::bounded(BACKLOG);
        self.listeners.insert(address, (owner, queue.clone()));
        Ok((address, queue))
    }

    /// Stops listening. Connections that were not accepted are reset.
    pub(super) fn unlisten(&mut self, address: SocketAddr) -> Vec<End> {
        let Some((_, queue)) = self.listeners.remove(&address) else { return Vec::new() };
        queue.close();
        std::iter::from_fn(|| queue.try_pop()).collect()
    }

    /// Connects within the machine, or is refused.
    pub(super) fn connect(&mut self, server: SocketAddr, exposure: Exposure) -> io::Result<End> {
        let client = self.client_address(server.ip());
        self.accept_connect(client, server, exposure).map(|(end, _)| end)
    }

    /// The source address of the next connect.
    pub(super) fn client_address(&mut self, ip: IpAddr) -> SocketAddr {
        SocketAddr::new(ip, self.ephemeral_port())
    }

    /// Queues a connection for the listener, or refuses it. The connection is established before it is
    /// accepted. Returns the client's end and the server's process.
    pub(super) fn accept_connect(
        &mut self,
        client: SocketAddr,
        server: SocketAddr,
        exposure: Exposure,
    ) -> io::Result<(End, ProcessId)> {
        let responds = |address: &&SocketAddr| {
            address.port() == server.port() && (address.ip() == server.ip() || address.ip().is_unspecified())
        };
        let address =
            self.listeners.keys().find(responds).copied().ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, far) = End::pair(client, server, exposure);
        let (owner, queue) = &self.listeners[&address];
        match queue.try_push(far) {
            Ok(()) => Ok((near, *owner)),
            Err(_) => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }

    /// Closes the listeners of a dead process, and returns the connections that were not accepted.
    pub(super) fn process_gone(&mut self, process: ProcessId) -> Vec<End> {
        let is_its =
            |(address, (owner, _)): (&SocketAddr, &(ProcessId, _))| (*owner == process).then_some(*address);
        let addresses: Vec<_> = self.listeners.iter().filter_map(is_its).collect();
        addresses.into_iter().flat_map(|address| self.unlisten(address)).collect()
    }
}

/// Whether a connection is exposed to faults.
fn is_hit(faults: &NetFaults, exposure: Exposure) -> bool {
    exposure.draw < faults.hit_per_million
        && (faults.ports.is_empty() || faults.ports.contains(&exposure.port))
}
