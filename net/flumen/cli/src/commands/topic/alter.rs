//! Changes of a topic: `flumen topic alter`.

mod deletion;
mod difference;
mod dry_run;
mod empty_values;
mod snapshot;

use super::warnings::{self, warn};
use super::{TopicName, settings};
use crate::args::topic::AlterTopic;
use crate::commands::admin_operations;
use crate::print::OutputFormat;
use difference::Difference;
use flumen_admin::node_client::{self, NodeClient};
use flumen_model::Result;
use flumen_model::cluster::AdminOperation;
use flumen_wire::{AlterTopicRequest, GrowTopicRequest};
use snapshot::Snapshot;

pub(super) fn run(node_client: &mut NodeClient, args: &AlterTopic, output: OutputFormat) -> Result<()> {
    let before = Snapshot::fetch(node_client, &args.name)?;
    empty_values::check(node_client, args, &before)?;
    if args.dry_run {
        return dry_run::run(node_client, args, &before, output);
    }
    let warnings = warnings::of_change(node_client, args)?;
    // Adding partitions or replicas needs another right than changing settings.
    if !args.changes().is_empty() {
        change_settings(node_client, args, &before)?;
    }
    warn(warnings.settings);
    if let Some(partitions) = args.partitions {
        if node_client.topic(&args.name)?.partitions.len() != partitions as usize {
            let request = GrowTopicRequest { name: args.name.clone(), partitions };
            node_client::call_once(node_client.server(), &request, &node_client::settings())?;
        }
        Difference::of_partitions(&before, partitions).print();
    }
    warn(warnings.partitions);
    if let Some(replicas) = args.replicas {
        let difference = Difference::of_replicas(node_client, &before, replicas);
        let operation = AdminOperation::Replicate(args.name.clone(), replicas);
        admin_operations::submit_and_wait(node_client, &operation, args.wait)?;
        difference.print();
    }
    output.print(&TopicName { name: args.name.clone() }, |topic| format!("changed {}\n", topic.name));
    Ok(())
}

fn change_settings(node_client: &mut NodeClient, args: &AlterTopic, before: &Snapshot) -> Result<()> {
    let request = AlterTopicRequest { name: args.name.clone(), settings: args.changes() };
    node_client.call(&request).map_err(|error| settings::with_unit_hint(error, &args.set))?;
    // The change is made, so a failure to read it back is no failure of the command.
    let after = Snapshot::fetch(node_client, &args.name).ok().and_then(|after| after.settings);
    for difference in Difference::of_settings(args, before.settings.as_ref(), after.as_ref()) {
        difference.print();
    }
    if after.is_some_and(|after| !after.is_queue()) {
        warn(warnings::of_queue_settings(&args.name, &args.set));
    }
    Ok(())
}
