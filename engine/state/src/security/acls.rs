//! The ACL table, which is its own index. It is sorted by principal, host, resource type, pattern type and
//! name, so a check takes a few binary searches, and at most one more for each byte of the resource's name.

use super::principals;
use crate::metadata::paged::Paged;
use flumen_model::security::{
    ANY_PRINCIPAL, Acl, AclFilter, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use std::cmp::Ordering;
use std::net::IpAddr;
use std::sync::Arc;

/// The client that a check is for.
#[derive(Clone, Copy)]
pub(super) struct Client<'a> {
    pub(super) principals: &'a str,
    /// Its canonical address; `None` if only ACLs for all hosts can apply.
    pub(super) host: Option<IpAddr>,
}

impl<'a> Client<'a> {
    /// The scopes whose ACLs apply to this client.
    fn scopes(self, resource_type: ResourceType) -> impl Iterator<Item = Scope<'a>> {
        let hosts = std::iter::once(None).chain(self.host.map(Some));
        hosts.flat_map(move |host| {
            principals::each(self.principals).chain([ANY_PRINCIPAL]).map(move |principal| Scope {
                principal,
                host,
                resource_type,
            })
        })
    }
}

/// The leading part of the sort key. A `host` of `None` is the wildcard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Scope<'a> {
    principal: &'a str,
    host: Option<IpAddr>,
    resource_type: ResourceType,
}

/// A resource pattern within a scope. The name is bytes, because a search may cut it inside a character.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    scope: Scope<'a>,
    pattern_type: PatternType,
    name: &'a [u8],
}

/// An ACL with its parsed host. The ACL keeps the host's spelling, because tools compare what they read with
/// what they wrote.
#[derive(PartialEq, Eq)]
struct Row {
    acl: Acl,
    host: Option<IpAddr>,
}

impl Row {
    fn new(acl: Acl) -> Row {
        Row { host: acl.host.parse().ok().map(|host: IpAddr| host.to_canonical()), acl }
    }

    fn key(&self) -> Key<'_> {
        let Row { acl, host } = self;
        let scope = Scope { principal: &acl.principal, host: *host, resource_type: acl.resource_type };
        Key { scope, pattern_type: acl.pattern_type, name: acl.resource_name.as_bytes() }
    }
}

impl Ord for Row {
    fn cmp(&self, other: &Row) -> Ordering {
        self.key().cmp(&other.key()).then_with(|| self.acl.cmp(&other.acl))
    }
}

impl PartialOrd for Row {
    fn partial_cmp(&self, other: &Row) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// What the matching ACLs say about one operation.
#[derive(Default)]
struct Verdict {
    is_allowed: bool,
    is_denied: bool,
}

/// All ACLs.
#[derive(Clone, Default)]
pub(super) struct AclIndex {
    rows: Paged<Arc<Row>, ()>,
    /// The number of ACLs that name each address.
    hosts: Paged<IpAddr, usize>,
}

impl AclIndex {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn names_host(&self, host: IpAddr) -> bool {
        self.hosts.get(&host).is_some()
    }

    /// Adds a valid ACL. Returns false if it exists.
    pub(super) fn insert(&mut self, acl: Acl) -> bool {
        let row = Row::new(acl);
        if self.rows.get(&row).is_some() {
            return false;
        }
        if let Some(host) = row.host {
            self.hosts.insert(host, self.hosts.get(&host).map_or(1, |count| count + 1));
        }
        self.rows.insert(Arc::new(row), ());
        true
    }

    /// Removes an ACL. Returns false if it does not exist.
    pub(super) fn remove(&mut self, acl: &Acl) -> bool {
        let row = Row::new(acl.clone());
        if self.rows.remove(&row).is_none() {
            return false;
        }
        if let Some(host) = row.host
            && let Some(count @ 2..) = self.hosts.remove(&host)
        {
            self.hosts.insert(host, count - 1);
        }
        true
    }

    /// The last ACL in the table's order.
    pub(super) fn last(&self) -> Option<&Acl> {
        self.rows.last_key().map(|row| &row.acl)
    }

    /// The ACLs that a filter selects. A filter with a principal visits only that principal's ACLs.
    pub(super) fn select(&self, filter: AclFilter) -> impl Iterator<Item = &Acl> {
        let principal = filter.principal.clone();
        self.rows
            .iter_from(|row| Some(&row.acl.principal) < principal.as_ref())
            .map(|(row, ())| &row.acl)
            .take_while(move |acl| principal.as_ref().is_none_or(|principal| *principal == acl.principal))
            .filter(move |acl| filter.matches(acl))
    }

    pub(super) fn allows(
        &self,
        client: Client<'_>,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let verdict = self.verdict(client, operation, resource_type, (PatternType::Literal, name));
        verdict.is_allowed && !verdict.is_denied
    }

    /// Whether the client has an allow whose names are not all covered by one deny, as in Kafka.
    pub(super) fn allows_any(
        &self,
        client: Client<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        let is_effective = |acl: &Acl| {
            let pattern = match (acl.pattern_type, acl.resource_name.as_str()) {
                (PatternType::Literal, WILDCARD) => (PatternType::Prefixed, ""),
                pattern => pattern,
            };
            acl.permission == Permission::Allow
                && acl.operation.covers(acl.permission, operation)
                && !self.verdict(client, operation, resource_type, pattern).is_denied
        };
        self.any_of(client, resource_type, is_effective)
    }

    /// Whether the client has an allow for all names, and no deny for any.
    pub(super) fn allows_all(
        &self,
        client: Client<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        let denies =
            |acl: &Acl| acl.permission == Permission::Deny && acl.operation.covers(acl.permission, operation);
        self.verdict(client, operation, resource_type, (PatternType::Prefixed, "")).is_allowed
            && !self.any_of(client, resource_type, denies)
    }

    fn any_of(&self, client: Client<'_>, resource_type: ResourceType, holds: impl Fn(&Acl) -> bool) -> bool {
        client.scopes(resource_type).any(|scope| {
            let rows = self.rows.iter_from(|row| row.key().scope < scope).map(|(row, ())| row);
            rows.take_while(|row| row.key().scope == scope).any(|row| holds(&row.acl))
        })
    }

    /// Evaluates the ACLs that cover one name, or all names with a prefix.
    fn verdict(
        &self,
        client: Client<'_>,
        operation: Operation,
        resource_type: ResourceType,
        (pattern_type, name): (PatternType, &str),
    ) -> Verdict {
        let mut verdict = Verdict::default();
        for scope in client.scopes(resource_type) {
            let literals =
                std::iter::once(WILDCARD).chain((pattern_type == PatternType::Literal).then_some(name));
            let literals =
                literals.map(|name| Key { scope, pattern_type: PatternType::Literal, name: name.as_bytes() });
            for key in literals.chain(self.prefixes_of(scope, name.as_bytes())) {
                let rows = self.rows.iter_from(|row| row.key() < key).map(|(row, ())| row);
                let acls = rows.take_while(|row| row.key() == key).map(|row| &row.acl);
                for acl in acls.filter(|acl| acl.operation.covers(acl.permission, operation)) {
                    match acl.permission {
                        Permission::Allow => verdict.is_allowed = true,
                        Permission::Deny => verdict.is_denied = true,
                    }
                }
            }
        }
        verdict
    }

    /// The prefixed patterns of a scope that match a name, the longest first.
    fn prefixes_of<'a>(&'a self, scope: Scope<'a>, mut name: &'a [u8]) -> impl Iterator<Item = Key<'a>> {
        let pattern_type = PatternType::Prefixed;
        std::iter::from_fn(move || {
            while !name.is_empty() {
                let probe = Key { scope, pattern_type, name };
                let nearest = self.rows.last_key_where(|row| row.key() <= probe)?.key();
                if (nearest.scope, nearest.pattern_type) != (scope, pattern_type) {
                    return None;
                }
                // No pattern sorts between `nearest` and the name, so no match is longer than what they
                // share.
                let shared = nearest.name.iter().zip(name).take_while(|(one, other)| one == other).count();
                if shared == nearest.name.len() {
                    name = &name[..shared.saturating_sub(1)];
                    return Some(nearest);
                }
                name = &name[..shared];
            }
            None
        })
    }
}
