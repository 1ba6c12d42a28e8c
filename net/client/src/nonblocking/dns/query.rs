//! The query for one name and address family, with its retries over all name servers. Earlier requests stay
//! open, so a late response counts.

use super::exchange::{Exchange, Transport};
use super::message::{Request, Response};
use crate::core::moment::Moment;
use simple_dns::TYPE;
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The shortest `timeout` that resolv.conf can set.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const EXCHANGES_MAX: usize = 8;

/// A name server, and how it is queried.
pub(super) type Route = (SocketAddr, Transport);

pub(super) enum QueryResult {
    Addresses(Route, Vec<IpAddr>),
    UnknownName(Route),
    /// All name servers have failed. This is the last cause.
    Failed(String),
}

#[derive(Debug)]
pub(super) struct Query {
    name: String,
    pub(super) family: TYPE,
    /// The servers that have not failed, the next one first.
    routes: VecDeque<Route>,
    pub(super) exchanges: Vec<Exchange>,
    pub(super) retry_at: Moment,
    cause: String,
}

impl Query {
    pub(super) fn begin(name: String, family: TYPE, routes: VecDeque<Route>, now: Moment) -> Query {
        let cause = "there is no name server".to_owned();
        let mut query = Query { name, family, routes, exchanges: Vec::new(), retry_at: now, cause };
        query.send_if_due(now);
        query
    }

    pub(super) fn poll(&mut self, now: Moment) -> Option<QueryResult> {
        for mut exchange in std::mem::take(&mut self.exchanges) {
            let route @ (server, transport) = (exchange.server, exchange.transport);
            let Some(response) = exchange.poll().transpose() else {
                self.exchanges.push(exchange);
                continue;
            };
            self.retry_at = now;
            self.routes.retain(|(other, _)| *other != server);
            match response {
                Ok(Response::Addresses(found)) => return Some(QueryResult::Addresses(route, found)),
                Ok(Response::UnknownName) => return Some(QueryResult::UnknownName(route)),
                Ok(Response::Truncated) if transport != Transport::Tcp => {
                    self.routes.push_front((server, Transport::Tcp))
                }
                Ok(Response::Truncated) => self.note_failure(route, "the response is truncated"),
                // Servers without EDNS reject it with various codes (RFC 6891).
                Ok(Response::Rejected(_)) if transport == Transport::Edns => {
                    self.routes.push_back((server, Transport::Udp))
                }
                Ok(Response::Rejected(cause)) => self.note_failure(route, cause),
                Err(error) => self.note_failure(route, error),
            }
        }
        self.send_if_due(now);
        self.routes.is_empty().then(|| QueryResult::Failed(self.cause.clone()))
    }

    fn send_if_due(&mut self, now: Moment) {
        while now >= self.retry_at
            && let Some(route @ (server, transport)) = self.routes.pop_front()
        {
            let id = u16::from_le_bytes(flumen_tls::random_bytes());
            match Exchange::begin(
                Request { id, name: self.name.clone(), family: self.family },
                server,
                transport,
            ) {
                Ok(exchange) => {
                    if self.exchanges.len() == EXCHANGES_MAX {
                        self.exchanges.remove(0);
                    }
                    self.exchanges.push(exchange);
                    // Some firewalls drop EDNS requests, or the fragments of a large response.
                    self.routes.push_back(if transport == Transport::Edns {
                        (server, Transport::Udp)
                    } else {
                        route
                    });
                    self.retry_at = now.plus(RETRY_INTERVAL);
                }
                Err(error) => self.note_failure(route, error),
            }
        }
    }

    fn note_failure(&mut self, (server, transport): Route, cause: impl std::fmt::Display) {
        let over = if transport == Transport::Tcp { " over TCP" } else { "" };
        self.cause = format!("name server {server}{over}: {cause}");
    }
}
