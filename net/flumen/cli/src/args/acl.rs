//! Arguments of `flumen acl`.

use clap::{ArgGroup, Args, Subcommand};
use flumen_engine::security::principals::GROUP_PREFIX;
use flumen_model::node::topic::check_name;
use flumen_model::security::{Operation, PatternType, WILDCARD, name_of, principal_of};
use std::net::IpAddr;

/// `flumen acl …`
#[derive(Subcommand, Clone, Debug)]
pub enum AclCommand {
    /// Allow or deny operations. Whatever no ACL allows is denied, and a deny takes precedence.
    #[command(alias = "create")]
    Add(AddAclArgs),
    /// List ACLs. A topic or group also finds the prefixes and wildcards that apply to it.
    #[command(after_help = "\
Examples:
  flumen acl list
  flumen acl list --user app
  flumen acl list --topic orders")]
    List(AclFilterArgs),
    /// Delete the ACLs that match all given flags. Open connections lose their rights too.
    #[command(after_help = "\
A topic or group selects only the ACLs that were added with exactly that name or prefix.

Examples:
  flumen acl delete --user app --topic orders
  flumen acl delete --user app --dry-run")]
    #[command(group = ArgGroup::new("selection").required(true).multiple(true).args([
        "principal", "topic", "group", "transactional_id", "cluster",
        "operation", "allow", "deny", "host", "all",
    ]))]
    Delete {
        #[command(flatten)]
        filter: AclFilterArgs,
        /// Delete without a filter: all ACLs of all users.
        #[arg(long)]
        all: bool,
        /// Only show what would be deleted.
        #[arg(long)]
        dry_run: bool,
    },
}

/// The arguments of [`GrantArgs`].
const GRANTS: [&str; 4] = ["produce", "read", "consume", "redrive"];

/// The usual sets of rights.
#[derive(Args, Clone, Debug)]
pub struct GrantArgs {
    /// Allow producing to this topic, and creating it.
    #[arg(long, value_name = "TOPIC", value_parser = topic_pattern, value_delimiter = ',')]
    pub produce: Vec<NamePattern>,
    /// Allow reading this topic: alone, or in exactly the groups of --group.
    #[arg(long, value_name = "TOPIC", value_parser = topic_pattern, value_delimiter = ',')]
    pub read: Vec<NamePattern>,
    /// Like --read, but it needs --group. The workers of a queue use the group with the queue's name.
    #[arg(long, value_name = "TOPIC", value_parser = topic_pattern, value_delimiter = ',', requires = "groups")]
    pub consume: Vec<NamePattern>,
    /// Allow listing this queue's dead letters, and moving them back to it.
    #[arg(long, value_name = "QUEUE", value_parser = topic_pattern, value_delimiter = ',')]
    pub redrive: Vec<NamePattern>,
}

/// `flumen acl add`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Give either resources and --operation, or --produce, --read and --consume as for `flumen user add`. \
A name may be a prefix such as 'orders-*', or '*' for all.

Examples:
  flumen acl add --user CN=app --produce orders --read payments --group billing
  flumen acl add --user ops --topic 'orders-*' --operation Create,Delete,Alter
  flumen acl add --user monitor --cluster --operation Describe
  flumen acl add --user app --topic payroll --operation All --deny")]
#[command(group = ArgGroup::new("rights").required(true).multiple(true).arg("operations").args(GRANTS))]
#[command(group = ArgGroup::new("resources").multiple(true).args(
    ["topics", "groups", "transactional_ids", "cluster"]
))]
pub struct AddAclArgs {
    /// A user, a certificate's subject such as CN=app, Group:NAME, or '*' for all users.
    #[arg(long = "user", alias = "principal", value_name = "NAME", value_parser = user_or_group)]
    #[arg(required_unless_present = "certificates")]
    pub principals: Vec<String>,
    /// The user of the certificate in this PEM file.
    #[arg(long = "certificate", value_name = "FILE", value_parser = flumen_config::units::path)]
    pub certificates: Vec<std::path::PathBuf>,
    #[command(flatten)]
    pub grants: GrantArgs,
    /// A topic or queue.
    #[arg(long = "topic", value_name = "TOPIC", value_parser = topic_pattern, value_delimiter = ',')]
    #[arg(conflicts_with_all = GRANTS)]
    pub topics: Vec<NamePattern>,
    /// A consumer group, share group or subscription.
    #[arg(long = "group", value_name = "GROUP", value_parser = name_pattern)]
    pub groups: Vec<NamePattern>,
    /// A transactional id.
    #[arg(long = "transactional-id", value_name = "ID", value_parser = name_pattern)]
    #[arg(conflicts_with_all = GRANTS)]
    pub transactional_ids: Vec<NamePattern>,
    /// The cluster.
    #[arg(long, conflicts_with_all = GRANTS)]
    pub cluster: bool,
    /// Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, IdempotentWrite or All.
    #[arg(long = "operation", value_name = "OPERATION,...", value_delimiter = ',')]
    #[arg(requires = "resources", conflicts_with_all = GRANTS)]
    pub operations: Vec<Operation>,
    /// Deny the operations instead of allowing them.
    #[arg(long, conflicts_with_all = GRANTS)]
    pub deny: bool,
    /// Only for clients at this IP address.
    #[arg(long, value_name = "IP", value_parser = host, default_value = WILDCARD)]
    pub host: String,
}

/// A selection of ACLs.
#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("resource").args(["topic", "group", "transactional_id", "cluster"]))]
pub struct AclFilterArgs {
    /// Only this user's. '*' selects the ACLs that were added for '*'.
    #[arg(long = "user", alias = "principal", value_name = "NAME", value_parser = user_or_group)]
    pub principal: Option<String>,
    /// Only for this topic.
    #[arg(long, value_parser = name_pattern)]
    pub topic: Option<NamePattern>,
    /// Only for this group.
    #[arg(long, value_parser = name_pattern)]
    pub group: Option<NamePattern>,
    /// Only for this transactional id.
    #[arg(long, value_name = "ID", value_parser = name_pattern)]
    pub transactional_id: Option<NamePattern>,
    /// Only for the cluster.
    #[arg(long)]
    pub cluster: bool,
    /// Only with this operation.
    #[arg(long)]
    pub operation: Option<Operation>,
    /// Only those that allow.
    #[arg(long, conflicts_with = "deny")]
    pub allow: bool,
    /// Only those that deny.
    #[arg(long)]
    pub deny: bool,
    /// Only for this IP address.
    #[arg(long, value_name = "IP", value_parser = host)]
    pub host: Option<String>,
}

/// A resource name, a prefix, or the wildcard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamePattern {
    pub name: String,
    pub pattern_type: PatternType,
}

impl NamePattern {
    pub fn literal(name: &str) -> NamePattern {
        NamePattern { name: name.to_owned(), pattern_type: PatternType::Literal }
    }
}

/// Parses `name`, `prefix*` or `*`. The wildcard is a literal: as a prefix it would match no real name.
pub(super) fn name_pattern(text: &str) -> Result<NamePattern, String> {
    match text.strip_suffix('*') {
        _ if text.is_empty() => Err("must not be empty; use '*' for all".to_owned()),
        Some("") => Ok(NamePattern::literal(WILDCARD)),
        stem if stem.unwrap_or(text).contains('*') => {
            Err("* works only at the end, as in 'orders-*'".to_owned())
        }
        Some(prefix) => Ok(NamePattern { name: prefix.to_owned(), pattern_type: PatternType::Prefixed }),
        None => Ok(NamePattern::literal(text)),
    }
}

fn topic_pattern(text: &str) -> Result<NamePattern, String> {
    let pattern = name_pattern(text.trim())?;
    if pattern.name != WILDCARD {
        check_name("topic", &pattern.name).map_err(|error| error.message)?;
    }
    Ok(pattern)
}

/// Parses a name, with or without `User:`, into a principal.
pub(super) fn principal(text: &str) -> Result<String, String> {
    match name_of(text) {
        name if name.is_empty() || name.trim() != name || name.contains(char::is_control) => {
            Err("must not be empty, start or end with a space, or contain control characters".to_owned())
        }
        name => Ok(principal_of(name)),
    }
}

fn user_or_group(text: &str) -> Result<String, String> {
    match text.strip_prefix(GROUP_PREFIX) {
        Some(group) => principal(group).map(|_| text.to_owned()),
        None => principal(text),
    }
}

fn host(text: &str) -> Result<String, String> {
    match text.parse::<IpAddr>() {
        Ok(_) => Ok(text.to_owned()),
        Err(_) if text == WILDCARD => Ok(text.to_owned()),
        Err(_) => Err("must be an IP address or '*'; host names and ranges never match".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parses(line: &str) -> bool {
        crate::args::parse(line.split(' ')).is_ok()
    }

    #[test]
    fn only_a_final_asterisk_makes_a_prefix() {
        assert_eq!(topic_pattern("*"), Ok(NamePattern::literal("*")));
        assert_eq!(topic_pattern("orders"), Ok(NamePattern::literal("orders")));
        let prefix = NamePattern { name: "orders-".to_owned(), pattern_type: PatternType::Prefixed };
        assert_eq!(topic_pattern("orders-*"), Ok(prefix));
        for never_matches in ["", "**", "*-orders", "a*b", "orders?", "^orders.+"] {
            assert!(topic_pattern(never_matches).is_err(), "{never_matches}");
        }
    }

    #[test]
    fn a_principal_gets_its_prefix_once() {
        for text in ["CN=app,O=acme", "User:CN=app,O=acme"] {
            assert_eq!(principal(text).as_deref(), Ok("User:CN=app,O=acme"));
        }
        for text in ["", "User:", "app ", "a\nb"] {
            assert!(principal(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn incomplete_and_contradictory_commands_are_refused() {
        assert!(parses("flumen acl delete --all") && parses("flumen quota delete --user a"));
        for line in [
            "flumen acl delete",
            "flumen acl delete --dry-run",
            "flumen acl add --user a --topic t",
            "flumen acl add --user a --operation Read",
            "flumen acl add --user a --consume t --group g --deny",
            "flumen acl add --user a --consume t",
            "flumen user add a --consume t",
            "flumen acl add --user a --read t --deny",
            "flumen acl add --user a --produce t --host 10.0.0.0/8",
            "flumen user add a --password secret",
            "flumen user add a --group g",
            "flumen user add ANONYMOUS",
            "flumen user promote *",
            "flumen quota set --user a",
            "flumen quota set --produce 1MB",
            "flumen quota set --user a --produce 0",
        ] {
            assert!(!parses(line), "{line}");
        }
    }
}
