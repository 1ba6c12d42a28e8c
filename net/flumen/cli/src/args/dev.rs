//! Arguments of `flumen dev`.

use super::values::KeyValue;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, value_parser};
use flumen_model::node::topic::TopicName;
use std::ffi::OsString;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::str::FromStr;

/// It leaves room for the ports of two more nodes.
const PORT_MAX: i64 = 65_515;

/// `flumen dev`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
The nodes listen on loopback, unless --listen says otherwise, and read no configuration file. Their data is deleted at the exit.

Without a command, it uses port 9092 for Kafka clients, 9644 for native clients and 9645 for the console, \
until Ctrl-C. With a command, it picks free ports, sets KAFKA_BOOTSTRAP_SERVERS and FLUMEN_SERVER, and exits \
with the command's code.

Examples:
  flumen dev
  flumen dev --nodes 3 --topic orders:6
  flumen dev --port 19092 --listen 0.0.0.0 --advertise host.docker.internal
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
    /// The Kafka port of the first node. Further nodes take the next ports.
    #[arg(long, alias = "kafka-port", value_name = "PORT", value_parser = value_parser!(u16).range(1..=PORT_MAX))]
    pub port: Option<u16>,
    /// The native port of the first node. Each further node's is 10 higher.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..=PORT_MAX))]
    pub native_port: Option<u16>,
    /// The port of the console.
    #[arg(long, value_name = "PORT")]
    pub http_port: Option<u16>,
    /// The IP address of the Kafka and native ports. Every client that reaches it has all rights.
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub listen: IpAddr,
    /// The address that Kafka clients are told to use, if they cannot use the one of --listen. A port is the
    /// first node's, as with --port.
    #[arg(long, alias = "advertised", value_name = "HOST[:PORT]")]
    pub advertise: Option<String>,
    /// Pick free ports where none is given, also without a command.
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
