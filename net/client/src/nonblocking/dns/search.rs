//! The search for the first of a host's candidate names that has addresses.

use super::exchange::{Exchange, Transport};
use super::query::{Query, QueryResult, Route};
use crate::core::moment::Moment;
use crate::nonblocking::resolver::unresolved;
use flumen_model::Error;
use simple_dns::TYPE;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

/// How long the result for one address family is held back for the other (RFC 8305).
const RESOLUTION_DELAY: Duration = Duration::from_millis(50);
/// The wait for IPv6 addresses after those of IPv4. Where AAAA queries are dropped, it delays the failover
/// from a dead node.
const LATE_IPV6_TIMEOUT: Duration = Duration::from_millis(500);

/// The names to look up, and where.
#[derive(Debug)]
pub(crate) struct SearchPlan {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) names: VecDeque<String>,
    pub(crate) servers: Vec<SocketAddr>,
    pub(crate) uses_tcp: bool,
    pub(crate) uses_ipv6: bool,
    pub(crate) deadline: Moment,
}

#[derive(Debug)]
pub(super) struct Search {
    plan: SearchPlan,
    /// The last one that worked comes first, so a silent server delays only the first name.
    routes: VecDeque<Route>,
    /// The current name's queries without a result. Empty once the search has ended.
    queries: Vec<Query>,
    name_deadline: Moment,
    found: Vec<SocketAddr>,
    release_at: Option<Moment>,
    failure: Option<String>,
}

impl Search {
    pub(super) fn begin(plan: SearchPlan, now: Moment) -> Search {
        let transport = if plan.uses_tcp { Transport::Tcp } else { Transport::Edns };
        let mut search = Search {
            routes: plan.servers.iter().map(|server| (*server, transport)).collect(),
            queries: Vec::new(),
            name_deadline: plan.deadline,
            found: Vec::new(),
            release_at: None,
            failure: None,
            plan,
        };
        search.next_name(now);
        search
    }

    /// `None` once the search has ended.
    pub(super) fn deadline(&self) -> Option<Moment> {
        self.queries.iter().map(|query| query.retry_at.min(self.name_deadline)).chain(self.release_at).min()
    }

    pub(super) fn exchanges(&self) -> impl Iterator<Item = &Exchange> {
        self.queries.iter().flat_map(|query| &query.exchanges)
    }

    /// Why the search has ended without an address.
    pub(super) fn error(&self) -> Error {
        let mut error = unresolved(&self.plan.host, self.failure.as_deref().unwrap_or("it has no address"));
        error.message.push_str(", or set resolver=system");
        error
    }

    /// Returns new addresses. It reads the responses before it checks the deadlines, because the caller may
    /// be late.
    pub(super) fn poll(&mut self, now: Moment) -> Vec<SocketAddr> {
        for mut query in std::mem::take(&mut self.queries) {
            match query.poll(now) {
                Some(result) => self.record(query.family, result, now),
                None => self.queries.push(query),
            }
        }
        if now >= self.plan.deadline && !(self.queries.is_empty() && self.plan.names.is_empty()) {
            self.failure = Some(format!(
                "the name servers {:?} did not respond within the connect timeout",
                self.plan.servers
            ));
            self.plan.names.clear();
        }
        if self.queries.is_empty() || now >= self.name_deadline {
            self.next_name(now);
        }
        if self.release_at.take_if(|at| now >= *at || self.queries.is_empty()).is_none() {
            return Vec::new();
        }
        self.found.sort_by_key(SocketAddr::is_ipv6);
        std::mem::take(&mut self.found)
    }

    fn record(&mut self, family: TYPE, result: QueryResult, now: Moment) {
        if let QueryResult::Addresses(route, _) | QueryResult::UnknownName(route) = result {
            self.routes.retain(|(server, _)| *server != route.0);
            self.routes.push_front(route);
        }
        // The host may have only IPv6 addresses, but later names need time too.
        let time_share = now.until(self.plan.deadline) / if self.plan.names.is_empty() { 1 } else { 2 };
        let ipv6_timeout = match result {
            QueryResult::Addresses(_, found) if found.is_empty() => time_share,
            QueryResult::Addresses(_, found) => {
                self.found.extend(found.into_iter().map(|ip| SocketAddr::new(ip, self.plan.port)));
                self.release_at = Some(now.plus(RESOLUTION_DELAY));
                self.plan.names.clear();
                LATE_IPV6_TIMEOUT
            }
            QueryResult::UnknownName(_) => RESOLUTION_DELAY,
            QueryResult::Failed(cause) => {
                self.failure = Some(cause);
                time_share
            }
        };
        // Some servers drop AAAA queries, or deny the whole name in response (RFC 4074). So only A shortens
        // the wait.
        if family == TYPE::A {
            self.name_deadline = self.name_deadline.min(now.plus(ipv6_timeout));
        }
    }

    fn next_name(&mut self, now: Moment) {
        self.queries.clear();
        self.name_deadline = self.plan.deadline;
        let Some(name) = self.plan.names.pop_front() else { return };
        for family in [TYPE::A].into_iter().chain(self.plan.uses_ipv6.then_some(TYPE::AAAA)) {
            self.queries.push(Query::begin(name.clone(), family, self.routes.clone(), now));
        }
    }
}
