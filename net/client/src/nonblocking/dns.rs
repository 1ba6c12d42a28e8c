//! DNS lookups with c-ares, driven by the caller's event loop. Each lookup has its own channel, so it reads the
//! current settings and caches nothing. c-ares starts a thread only for `set_event_thread` and `reinit`.

#[cfg(test)]
mod tests;

use super::resolver::{Resolution, read, unresolved};
use crate::blocking::socket::failed;
use crate::core::moment::Moment;
use c_ares::{
    AddrInfoFlags, AddrInfoHints, AddressFamily, Channel, FdEventFlags, FdEvents, Flags, Options,
    ProcessFlags,
};
use flumen_model::{Error, Result};
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::{BorrowedFd, OwnedFd, RawFd};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The wait for one name server in the first round; c-ares doubles it in each further round. The `timeout` of
/// resolv.conf is often as long as the connect timeout, so that a second server would never be queried.
const FIRST_TIMEOUT: Duration = Duration::from_secs(1);
const ROUNDS: u32 = 4;
/// The most sockets that c-ares reports.
const SOCKETS_MAX: usize = 16;

/// Where the settings of a lookup come from.
pub(super) struct Sources<'a> {
    /// The path of resolv.conf.
    pub(super) file: &'a str,
    /// Replaces the name servers of the file.
    pub(super) servers: Option<&'a [SocketAddr]>,
    /// Reads an environment variable.
    pub(super) variable: fn(&str) -> Option<String>,
}

impl Sources<'_> {
    fn channel(&self) -> c_ares::Result<Channel> {
        let mut options = Options::new();
        options.set_resolvconf_path(self.file)?.set_flags(Flags::EDNS | Flags::NOALIASES);
        options.set_timeout(FIRST_TIMEOUT).set_tries(ROUNDS);
        // Only DNS: the resolver has read the hosts file.
        options.set_lookups("b")?;
        // Some firewalls drop the second request from a port.
        options.set_udp_max_queries(Some(1));
        // c-ares would take only the first of these domains.
        if let Some(domains) = (self.variable)("LOCALDOMAIN") {
            options.set_domains(domains.split_whitespace())?;
        }

        let mut channel = Channel::with_options(options)?;
        if let Some(servers) = self.servers {
            channel.set_servers(servers.iter().map(|server| match server {
                // c-ares expects the interface after the port.
                SocketAddr::V6(server) if server.scope_id() != 0 => {
                    format!("[{}]:{}%{}", server.ip(), server.port(), server.scope_id())
                }
                server => server.to_string(),
            }))?;
        }
        Ok(channel)
    }

    /// c-ares does not know `no-aaaa`, which is the remedy for name servers that drop AAAA queries.
    fn family(&self) -> Option<AddressFamily> {
        let (file, variable) = (read(self.file), (self.variable)("RES_OPTIONS"));
        let lines = file.lines().filter_map(|line| line.strip_prefix("options")).chain(variable.as_deref());
        lines.flat_map(str::split_whitespace).any(|option| option == "no-aaaa").then_some(AddressFamily::INET)
    }
}

/// A lookup in progress.
#[derive(Debug)]
pub(super) struct Lookup {
    /// Readable when a socket of the channel is ready.
    pub(super) epoll: OwnedFd,
    /// When to advance without an event.
    pub(super) deadline: Moment,
    query: Box<Query>,
}

#[derive(Debug)]
struct Query {
    host: String,
    channel: Channel,
    /// Set by c-ares during a call on the channel.
    result: Arc<OnceLock<c_ares::Result<Vec<SocketAddr>>>>,
    expiry: Moment,
}

impl Lookup {
    /// Sends the first requests. The lookup fails at `expiry` if it has no result by then.
    pub(super) fn begin(
        sources: &Sources<'_>,
        (host, port): (&str, u16),
        expiry: Moment,
        now: Moment,
    ) -> Result<Resolution> {
        let mut channel = sources.channel().map_err(|cause| lookup_failed(host, cause))?;
        let result = Arc::new(OnceLock::new());
        let slot = result.clone();
        let hints =
            AddrInfoHints { flags: AddrInfoFlags::NOSORT, family: sources.family(), ..Default::default() };
        channel.get_addrinfo(host, None, &hints, move |found| {
            let _ = slot.set(found.map(|found| {
                let ips = found.nodes().filter_map(|node| node.ip_addr());
                let mut addresses = Vec::from_iter(ips.map(|ip| SocketAddr::new(ip, port)));
                addresses.sort_by_key(SocketAddr::is_ipv6);
                addresses
            }));
        });
        Box::new(Query { host: host.to_owned(), channel, result, expiry }).resolution(now)
    }

    /// Continues after an event or the deadline. It reads the responses before any timeout is checked, because
    /// the caller may be late.
    pub(super) fn advance(mut self, now: Moment) -> Result<Resolution> {
        let mut buffer = [MaybeUninit::uninit(); SOCKETS_MAX];
        let ready = epoll::wait(&self.epoll, &mut buffer, Some(&Timespec::default()));
        let ready = ready.map(|(ready, _)| ready).unwrap_or_default();
        let events = Vec::from_iter(ready.iter().map(|&epoll::Event { flags, data, .. }| {
            // A read also reports the socket's error, and is harmless if there is no data.
            let mut kinds = FdEventFlags::READ;
            kinds.set(FdEventFlags::WRITE, flags.contains(EventFlags::OUT));
            FdEvents::new(data.u64() as RawFd, kinds)
        }));
        let processed = self.query.channel.process_fds(&events, ProcessFlags::empty());
        processed.map_err(|cause| lookup_failed(&self.query.host, cause))?;
        self.query.resolution(now)
    }
}

impl Query {
    fn resolution(self: Box<Self>, now: Moment) -> Result<Resolution> {
        let cause = match self.result.get() {
            Some(Ok(addresses)) => return Ok(Resolution::Done(addresses.clone())),
            Some(Err(c_ares::Error::ENOTFOUND | c_ares::Error::ENODATA)) => "it has no address".to_owned(),
            Some(Err(cause)) => format!("{cause} (name servers: {})", self.channel.servers().join(", ")),
            None if now >= self.expiry => format!(
                "the name servers {} did not respond within the connect timeout",
                self.channel.servers().join(", ")
            ),
            None => {
                let epoll = watch(&self.channel).map_err(|error| failed("watch", &error.into()))?;
                let deadline = now.plus(self.channel.timeout(None).unwrap_or(Duration::MAX)).min(self.expiry);
                return Ok(Resolution::Pending(Lookup { epoll, deadline, query: self }));
            }
        };
        Err(lookup_failed(&self.host, cause))
    }
}

/// Each step gets a new epoll set, because a closed socket stays in the old one while a forked child has a
/// copy.
#[allow(unsafe_code)]
fn watch(channel: &Channel) -> rustix::io::Result<OwnedFd> {
    let epoll = epoll::create(CreateFlags::CLOEXEC)?;
    for (socket, _, wants_write) in &channel.sockets() {
        let interest = if wants_write { EventFlags::IN | EventFlags::OUT } else { EventFlags::IN };
        // SAFETY: the channel has no thread, so it closes a socket only in a call that borrows it mutably.
        let borrowed = unsafe { BorrowedFd::borrow_raw(socket) };
        epoll::add(&epoll, borrowed, EventData::new_u64(socket as u64), interest)?;
    }
    Ok(epoll)
}

#[cold]
fn lookup_failed(host: &str, cause: impl std::fmt::Display) -> Error {
    let mut error = unresolved(host, cause);
    error.message.push_str(", or set resolver=system");
    error
}
