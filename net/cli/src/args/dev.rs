//! Arguments of `flumen dev`.

use super::values::KeyValue;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use flumen_model::node::topic::TopicName;
use std::ffi::OsString;
use std::num::NonZeroU32;
use std::str::FromStr;

/// `flumen dev`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
The nodes listen on loopback and read no configuration file. Their data is deleted at the exit.

Without a command, it uses port 9092 for Kafka clients, 9644 for native clients and 9645 for the console, \
until Ctrl-C. With a command, it picks free ports, sets KAFKA_BOOTSTRAP_SERVERS and FLUMEN_SERVER, and exits \
with the command's code.

Examples:
  flumen dev
  flumen dev --nodes 3 --topic orders:6
  flumen dev --topic orders -- pytest")]
pub struct DevArgs {
    /// The number of nodes.
    #[arg(
        long,
        value_name = "N",
        default_value = "1",
        value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|text| text.parse::<u16>())
    )]
    pub nodes: u16,
    /// Create this topic first, by default with one partition. Can be repeated.
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS]", value_delimiter = ',')]
    pub topics: Vec<InitialTopic>,
    /// Pick free ports, also without a command.
    #[arg(long)]
    pub free_ports: bool,
    /// Set a configuration key of all nodes, such as auto_create_topics=false. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<KeyValue>,
    /// The command to run when the nodes are ready.
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// A value of `--topic`.
#[derive(Clone, Debug)]
pub struct InitialTopic {
    /// Its name.
    pub name: String,
    /// `None` for the nodes' default.
    pub partitions: Option<NonZeroU32>,
}

impl FromStr for InitialTopic {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, count) = text.split_once(':').map_or((text, None), |(name, count)| (name, Some(count)));
        TopicName::new(name).map_err(|error| error.message)?;
        let partitions = count
            .map(str::parse)
            .transpose()
            .map_err(|_| "the number of partitions must be 1 or more, as in orders:3")?;
        Ok(InitialTopic { name: name.to_owned(), partitions })
    }
}
