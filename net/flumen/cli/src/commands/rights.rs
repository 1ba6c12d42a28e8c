//! The check of a subcommand's rights before it changes anything; docs/reference/rights.md lists them. The
//! node still checks every request, but its denials name no resource. A subcommand that needs one right on
//! the cluster is not checked here, since its first request fails.

use super::credentials::{self, is_denied};
use crate::args::Command;
use crate::args::cluster::ClusterCommand;
use crate::args::queue::QueueCommand;
use crate::args::topic::{GroupCommand, TopicCommand};
use crate::args::transaction::TransactionCommand;
use crate::args::user::UserCommand;
use crate::args::values::pattern;
use crate::print;
use flumen_access::Resource::{self, Cluster, Group, Topic, TransactionalId};
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_model::node::topic::DEAD_LETTER_PREFIX;
use flumen_model::security::Operation::{self, *};
use flumen_model::security::ResourceType;
use flumen_model::{Error, Result};
use flumen_wire::node::CheckRightRequest;

/// Fails if the user lacks a right, and notes if the output will be incomplete.
pub(super) fn check(command: &Command, servers: &Servers) -> Result<()> {
    if !credentials::security().is_enabled() {
        return Ok(());
    }
    let connect = || NodeClient::connect(servers);
    match command {
        Command::Topic(command) => Rights(&mut connect()?).of_topic(command),
        Command::Queue(command) => Rights(&mut connect()?).of_queue(command),
        Command::Group(command) => Rights(&mut connect()?).of_group(command),
        Command::Transaction(command) => Rights(&mut connect()?).of_transaction(command),
        Command::Produce(args) => Rights(&mut connect()?).require(&[(Write, Topic(&args.topic))]),
        Command::Consume(args) => {
            let mut rights = Rights(&mut connect()?);
            rights.require_on_topics(Read, &args.topics, args.regex)?;
            args.group
                .iter()
                .chain(&args.subscription)
                .try_for_each(|name| rights.require(&[(Read, Group(name))]))
        }
        Command::Status => Rights(&mut connect()?).note_hidden(&[ResourceType::Topic]),
        Command::Cluster(ClusterCommand::Reassign(args)) => {
            Rights(&mut connect()?).require(&[(Alter, Cluster), (Describe, Topic(&args.partition.topic))])
        }
        Command::User(UserCommand::Add(args)) if args.is_super_user => {
            Rights(&mut connect()?).require(&[(All, Cluster)])
        }
        _ => Ok(()),
    }
}

/// The rights of a connection's user.
pub struct Rights<'a>(pub &'a mut NodeClient);

impl Rights<'_> {
    /// Fails with all of these rights that are missing.
    pub fn require(&mut self, rights: &[(Operation, Resource<'_>)]) -> Result<()> {
        let mut code = None;
        let mut missing = Vec::new();
        for &(operation, resource) in rights {
            if !self.request(operation, resource.resource_type(), Some(resource.name()), true)? {
                code.get_or_insert(resource.denied(operation).code);
                missing.push(match resource {
                    Topic(name) => format!("{operation} on topic {name}"),
                    Group(name) => format!("{operation} on group {name}"),
                    TransactionalId(id) => format!("{operation} on transactional id {id}"),
                    Cluster if operation == All => {
                        let message = "only a super user may do this; use the admin's credentials";
                        return Err(Error::new(resource.denied(operation).code, message));
                    }
                    Cluster => format!("{operation} on the cluster"),
                });
            }
        }
        let message = format!("not authorized for {}; grant it with `flumen acl add`", missing.join(", "));
        code.map_or(Ok(()), |code| Err(Error::new(code, message)))
    }

    /// Whether the user has a right that the subcommand can do without.
    pub fn has(&mut self, operation: Operation, resource: Resource<'_>) -> Result<bool> {
        self.request(operation, resource.resource_type(), Some(resource.name()), false)
    }

    fn request(
        &mut self,
        operation: Operation,
        resource_type: ResourceType,
        name: Option<&str>,
        is_required: bool,
    ) -> Result<bool> {
        if !credentials::security().is_enabled() {
            return Ok(true);
        }
        match self.0.call_on_first(&CheckRightRequest {
            operation,
            resource_type,
            name: name.map(str::to_owned),
            is_required,
        }) {
            Err(error) if is_denied(&error) => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// The note depends on the ACLs alone, so it does not reveal whether anything is hidden.
    fn note_hidden(&mut self, types: &[ResourceType]) -> Result<()> {
        for resource_type in types {
            if !self.request(Describe, *resource_type, None, false)? {
                print::note("note: this shows only what the user may see");
                break;
            }
        }
        Ok(())
    }

    fn require_on_topics(&mut self, operation: Operation, texts: &[String], is_regex: bool) -> Result<()> {
        let mut patterns = Vec::new();
        for text in texts {
            match pattern(text, is_regex)? {
                Some(pattern) => patterns.push(pattern),
                None => self.require(&[(operation, Topic(text))])?,
            }
        }
        if patterns.is_empty() {
            return Ok(());
        }
        self.note_hidden(&[ResourceType::Topic])?;
        let mut topics = self.0.topics()?;
        topics.retain(|topic| patterns.iter().any(|pattern| pattern.is_match(topic.name.as_bytes())));
        topics.iter().try_for_each(|topic| self.require(&[(operation, Topic(&topic.name))]))
    }

    fn of_topic(&mut self, command: &TopicCommand) -> Result<()> {
        match command {
            TopicCommand::List | TopicCommand::Describe { name: None } => {
                self.note_hidden(&[ResourceType::Topic])
            }
            TopicCommand::Describe { name: Some(name) } => {
                self.require_on_topics(Describe, std::slice::from_ref(name), false)
            }
            TopicCommand::Create(_) if self.has(Create, Cluster)? => Ok(()),
            TopicCommand::Create(args) => self.require(&[(Create, Topic(&args.name))]),
            TopicCommand::Delete(_) if self.has(Delete, Cluster)? => Ok(()),
            TopicCommand::Delete(args) => self.require_on_topics(Delete, &args.topics, args.regex),
            TopicCommand::Restore(_) => Ok(()),
            TopicCommand::Compact(args) => self.require(&[(Delete, Topic(&args.name))]),
            TopicCommand::Trim(args) => self.require(&[(Delete, Topic(&args.name))]),
            TopicCommand::Alter(args) => {
                let settings = (!args.changes().is_empty()).then_some((AlterConfigs, Topic(&args.name)));
                // Naming the present number of partitions changes nothing.
                let grows = |count: &u32| {
                    !self.0.topic(&args.name).is_ok_and(|topic| topic.partitions.len() == *count as usize)
                };
                let partitions = args.partitions.filter(grows).map(|_| (Alter, Topic(&args.name)));
                let replicas = args.replicas.map(|_| (Alter, Cluster));
                self.require(&Vec::from_iter([settings, partitions, replicas].into_iter().flatten()))
            }
        }
    }

    fn of_queue(&mut self, command: &QueueCommand) -> Result<()> {
        match command {
            QueueCommand::Consume(args) => {
                self.require(&[(Read, Topic(&args.name)), (Read, Group(&args.name))])
            }
            QueueCommand::Stats { name: None } => self.note_hidden(&[ResourceType::Topic]),
            QueueCommand::Stats { name: Some(name) } => self.require(&[(Describe, Topic(name))]),
            QueueCommand::Jobs(args) => self.require(&[(Read, Topic(&args.jobs.name))]),
            QueueCommand::Cancel(args) => self.require(&[(Delete, Topic(&args.jobs.name))]),
            QueueCommand::Purge { name } | QueueCommand::Release { name, .. } => {
                self.require(&[(Delete, Topic(name))])
            }
            QueueCommand::DeadLetters { name } => {
                self.require(&[(Read, Topic(&format!("{DEAD_LETTER_PREFIX}{name}")))])
            }
            // The redrive checks its group, whose name it looks up.
            QueueCommand::Redrive { name } => {
                let dead_letters = Topic(&format!("{DEAD_LETTER_PREFIX}{name}"));
                self.require(&[(Write, Topic(name)), (Read, dead_letters), (Delete, dead_letters)])
            }
        }
    }

    fn of_group(&mut self, command: &GroupCommand) -> Result<()> {
        match command {
            GroupCommand::List => self.note_hidden(&[ResourceType::Group, ResourceType::Topic]),
            GroupCommand::Delete { name } => self.require(&[(Delete, Group(name))]),
            GroupCommand::Describe { name } => {
                self.require(&[(Describe, Group(name))])?;
                self.note_hidden(&[ResourceType::Topic])
            }
            GroupCommand::Reset(args) => {
                let operation = if args.dry_run { Describe } else { Read };
                self.require(&[(operation, Group(&args.name))])?;
                match &args.topic {
                    Some(topic) => self.require(&[(operation, Topic(topic))]),
                    None => self.note_hidden(&[ResourceType::Topic]),
                }
            }
        }
    }

    fn of_transaction(&mut self, command: &TransactionCommand) -> Result<()> {
        match command {
            TransactionCommand::List { .. } => self.note_hidden(&[ResourceType::TransactionalId]),
            TransactionCommand::Describe { id } => self.require(&[(Describe, TransactionalId(id))]),
            TransactionCommand::Abort { id } => self.require(&[(Write, TransactionalId(id))]),
        }
    }
}
