//! The subcommands of `flumen topic`.

mod alter;
mod compact;
mod compaction_state;
mod create;
mod delete;
mod describe;
mod list;
mod partition_state;
mod settings;
mod warnings;

pub use compaction_state::is_compacted;

use crate::args::topic::TopicCommand;
use crate::print::OutputFormat;
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_model::Result;
use flumen_wire::TopicMetadata;
use serde::Serialize;

#[derive(Serialize)]
struct List<T> {
    topics: Vec<T>,
}

#[derive(Serialize)]
struct TopicName {
    name: String,
}

/// Whether a topic is a queue.
pub fn is_queue(topic: &TopicMetadata) -> bool {
    topic.settings.iter().any(|(key, value)| key == "queue" && value == "true")
}

/// `flumen topic …`
pub(crate) fn run(command: &TopicCommand, servers: &Servers, output: OutputFormat) -> Result<()> {
    let mut node_client = NodeClient::connect(servers)?;
    match command {
        TopicCommand::Create(args) => create::run(&mut node_client, args, output),
        TopicCommand::List => list::run(&mut node_client, output),
        TopicCommand::Describe { name } => describe::run(&mut node_client, name.as_ref(), output),
        TopicCommand::Alter(args) => alter::run(&mut node_client, args, output),
        TopicCommand::Compact(args) => compact::run(&mut node_client, servers, args, output),
        TopicCommand::Restore(args) => super::tiering::restore(args, servers, output),
        TopicCommand::Trim(args) => delete::records(&mut node_client, args, output),
        TopicCommand::Delete(args) => delete::topics(&mut node_client, args, output),
    }
}
