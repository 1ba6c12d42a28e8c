//! Arguments of `flumen tiering` and `flumen topic restore`.

use super::values::KeyValue;
use clap::{Args, Subcommand};

/// `flumen tiering …`
#[derive(Subcommand, Clone, Debug)]
pub enum TieringCommand {
    /// Set the cluster's object store, after every node has verified it.
    #[command(after_help = "\
A topic then opts in with remote.storage.enable=true. The nodes use their own credentials.

Examples:
  flumen tiering set 's3://archive/flumen?region=eu-west-1'
  flumen tiering set 's3://archive?endpoint=http://storage:8333'
  flumen tiering set file:///mnt/archive")]
    Set {
        /// s3://BUCKET/PREFIX or file:///DIRECTORY.
        url: String,
        /// Proceed although the store lacks records that were uploaded. Their consumers wait until you trim
        /// them.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Show the store, whether each node reaches it, and the sizes and upload lag of the tiered topics.
    Status,
    /// Check the store against the manifests, and upload again what is missing there and still local.
    Verify {
        /// The topics [default: all tiered ones].
        topics: Vec<String>,
        /// Also download all records, and check their checksums.
        #[arg(long)]
        checksums: bool,
    },
    /// Upload all records now, and wait for that.
    Flush {
        /// The topics [default: all tiered ones].
        topics: Vec<String>,
    },
    /// List the topics in a store, also those of other clusters.
    List {
        /// The store [default: that of the cluster].
        #[arg(long, value_name = "URL")]
        from: Option<String>,
    },
    /// Declare this cluster a copy of another: it reads the store, and neither uploads nor deletes.
    Detach,
    /// Let this cluster upload and delete again.
    Attach {
        /// Take the store over from another copy of the cluster, and give up the records that only that copy
        /// has uploaded.
        #[arg(long)]
        accept_loss: bool,
    },
}

/// `flumen topic restore …`
#[derive(Args, Clone, Debug)]
pub struct RestoreTopic {
    /// The topic's name in the store.
    pub name: String,
    /// The URL that the old cluster had in `flumen tiering set`.
    #[arg(long, value_name = "URL")]
    pub from: String,
    /// The name of the new topic [default: the same].
    #[arg(long = "as", value_name = "NAME")]
    pub new_name: Option<String>,
    /// The old topic's id, if the store has several topics of that name.
    #[arg(long)]
    pub id: Option<String>,
    /// The start of the old cluster whose uploads count, if a copy of it has used the store. The refusal
    /// lists them.
    #[arg(long, value_name = "TAG")]
    pub history: Option<String>,
    /// Change one of the topic's settings. It may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<KeyValue>,
    /// Skip the objects that cannot be read, and print their offsets.
    #[arg(long)]
    pub accept_loss: bool,
}
