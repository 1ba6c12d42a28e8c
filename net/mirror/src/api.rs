//! An operator's requests and their responses. They are JSON in the native protocol and in `flumen mirror --json`.

use flumen_engine::metadata::MetadataView;
use flumen_model::{Code, Error, Result};
use serde::{Deserialize, Serialize};

const REQUEST_BYTES_MAX: usize = 256 << 10;

/// The most rows in one list of a response.
pub const ROWS_MAX: usize = 2000;

/// Encodes a value of this module.
pub fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the values have no maps")
}

/// A request. The fields are the arguments of the subcommands of `flumen mirror`.
#[allow(missing_docs)]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Operation {
    List,
    Status {
        name: String,
    },
    /// Only the name of the mirror that copies a topic. It needs no controller.
    Topic {
        name: String,
    },
    Create(NewMirror),
    Acls {
        name: String,
        dry_run: bool,
    },
    Pause {
        name: String,
    },
    Resume {
        name: String,
        accept_loss: bool,
    },
    Promote {
        name: String,
        topics: Vec<String>,
        accept_loss: bool,
    },
    Delete {
        name: String,
        accept_loss: bool,
    },
}

/// The arguments of `flumen mirror create`.
#[allow(missing_docs)]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewMirror {
    pub name: String,
    pub servers: Vec<String>,
    pub credentials: String,
    pub topics: Vec<String>,
    pub groups: Vec<String>,
    pub acls: bool,
    pub dry_run: bool,
}

impl Operation {
    /// Decodes a request.
    ///
    /// # Errors
    /// [`Code::InvalidRequest`].
    pub fn parse(json: &str) -> Result<Operation> {
        let invalid =
            |cause: &str| Error::new(Code::InvalidRequest, format!("invalid mirror request: {cause:.200}"));
        if json.len() > REQUEST_BYTES_MAX {
            return Err(invalid("it exceeds 256 KiB; name fewer topics"));
        }
        serde_json::from_str(json).map_err(|error| invalid(&error.to_string()))
    }

    /// Whether it neither changes anything nor contacts a source.
    pub fn is_read_only(&self) -> bool {
        matches!(self, Operation::List | Operation::Status { .. } | Operation::Topic { .. })
    }
}

/// A response.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Response {
    /// The mirror that the request names, or all.
    pub mirrors: Vec<MirrorStatus>,
    /// The result of `create` and `acls`.
    pub plan: Option<Plan>,
    /// The topics that this request has promoted with a loss.
    pub promoted_with_loss: Vec<String>,
}

impl Response {
    /// The response to [`Operation::Topic`].
    pub fn of_topic(view: &MetadataView, name: &str) -> Response {
        let mirror = view.topic(name).and_then(|topic| view.mirror(topic.active_link()?.mirror));
        let mirrors = Vec::from_iter(
            mirror.map(|mirror| MirrorStatus { name: mirror.name.clone(), ..MirrorStatus::default() }),
        );
        Response { mirrors, ..Response::default() }
    }
}

/// The state of a mirror or a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// A partition cannot continue.
    Stopped,
    /// An operator has paused it.
    Paused,
    /// Its promotion has begun.
    Promoting,
    /// It follows its source.
    #[default]
    Mirroring,
    /// It accepts producers.
    Promoted,
}

/// The progress of a mirror or a topic. Records are counted by their offsets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// Its state.
    pub state: State,
    /// Its partitions.
    pub partitions: u64,
    /// Those that have stopped.
    pub partitions_stopped: u64,
    /// The records here, in unpromoted partitions.
    pub records: u64,
    /// The records that the source had beyond those when it last responded; `None` if that is unknown for a partition.
    pub lag_records: Option<u64>,
    /// How long ago the copy was last complete.
    pub lag_ms: u64,
}

/// The status of a mirror.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorStatus {
    /// Its name.
    pub name: String,
    /// The source's bootstrap servers.
    pub servers: Vec<String>,
    /// The patterns of its topics.
    pub topic_patterns: Vec<String>,
    /// The patterns of its groups.
    pub group_patterns: Vec<String>,
    /// The sum over its topics.
    #[serde(flatten)]
    pub progress: Progress,
    /// The time until the lag is 0; `None` while it does not fall.
    pub seconds_left: Option<u64>,
    /// The groups whose offsets are copied.
    pub groups: u64,
    /// The number of failures to follow topics, settings or offsets.
    pub errors: u64,
    /// The first reasons for which a promotion would be refused.
    pub blockers: Vec<String>,
    /// The number of its topics.
    pub topic_count: u64,
    /// Its topics, the stopped ones first. Empty in a list of mirrors.
    pub topics: Vec<TopicStatus>,
}

/// The status of a mirrored topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicStatus {
    /// Its name.
    pub name: String,
    /// The sum over its partitions.
    #[serde(flatten)]
    pub progress: Progress,
    /// The main reason for which its promotion would be refused.
    pub blocker: Option<String>,
}

/// What a new mirror copies.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    /// The source's cluster id.
    pub source_cluster: String,
    /// The number of matching topics.
    pub topic_count: u64,
    /// The matching topics.
    pub topics: Vec<PlannedTopic>,
    /// The matching groups.
    pub groups: Vec<String>,
    /// The disk space for all replicas of those topics.
    pub bytes_needed: u64,
    /// The free space of the cluster's drives.
    pub bytes_free: u64,
    /// The ACLs to add.
    pub acls: Vec<String>,
    /// What Flumen treats differently.
    pub differences: Vec<Difference>,
    /// What prevents a complete copy.
    pub problems: Vec<String>,
}

/// A matching topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PlannedTopic {
    /// Its name.
    pub name: String,
    /// Its partitions.
    pub partitions: u64,
    /// The size of one replica of each.
    pub bytes: u64,
    /// The size is extrapolated from the first batches.
    pub is_estimate: bool,
}

/// A setting or feature that Flumen treats differently.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Difference {
    /// The description.
    pub text: String,
    /// The number of topics that it concerns; 0 if it is about the whole source.
    pub topic_count: u64,
    /// The first of them.
    pub topics: Vec<String>,
}
