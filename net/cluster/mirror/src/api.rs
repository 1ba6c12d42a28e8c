//! An operator's requests and their responses. They are JSON in the native protocol and in
//! `flumen mirror --json`.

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
    Alter(MirrorEdit),
    /// One step of a comparison, which the response's `next` continues.
    Verify {
        name: String,
        topics: Vec<String>,
        from: Option<VerifyPosition>,
    },
    Acls {
        name: String,
        dry_run: bool,
    },
    Adopt {
        name: String,
        all: bool,
    },
    Pause {
        name: String,
    },
    Resume {
        name: String,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        topics: Vec<String>,
        accept_loss: bool,
    },
    Promote {
        name: String,
        topics: Vec<String>,
        accept_loss: bool,
    },
    /// `promote --dry-run`.
    CheckPromotion {
        name: String,
        topics: Vec<String>,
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
    pub excluded_topics: Vec<String>,
    pub excluded_groups: Vec<String>,
    pub drop_deleted_groups: bool,
    pub follow_acls: bool,
    pub follow_users: bool,
    pub accept_one_replica: bool,
}

/// The arguments of `flumen mirror alter`. `None` changes nothing.
#[allow(missing_docs)]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MirrorEdit {
    pub name: String,
    pub servers: Option<Vec<String>>,
    pub credentials: Option<String>,
    pub topics: Option<Vec<String>>,
    pub groups: Option<Vec<String>>,
    pub excluded_topics: Option<Vec<String>>,
    pub excluded_groups: Option<Vec<String>>,
    pub drop_deleted_groups: Option<bool>,
    pub follow_acls: Option<bool>,
    pub follow_users: Option<bool>,
    pub accept_one_replica: Option<bool>,
}

/// Where a comparison continues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyPosition {
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// The first offset of its comparison, the next one, and the end; `None` until it has begun.
    pub offsets: Option<[u64; 3]>,
}

/// The result of one step of a comparison.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Verification {
    /// The differences that this step has found.
    pub differences: Vec<String>,
    /// The records that it has compared.
    pub records: u64,
    /// The records that retention, compaction or a queue has removed on one side.
    pub skipped: u64,
    /// What it could not compare, and why.
    pub not_compared: Vec<String>,
    /// Always true. Without it, the command line of 0.1.4 warns of an old controller.
    pub lists_not_compared: bool,
    /// The partitions of the whole comparison.
    pub partitions: u64,
    /// The fraction of the comparison's partitions that is done, from 0 to 1.
    pub done: f64,
    /// `None` after the last step.
    pub next: Option<VerifyPosition>,
    /// Why this step could not read a partition. It then has no results, and the client may repeat it.
    pub failure: Option<String>,
}

/// The result of an adoption of ACLs, users and quotas.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Adoption {
    /// The entries that have become the mirror's.
    pub adopted: u64,
    /// The first of the entries that the source lacks, or has with another value.
    pub different: Vec<String>,
    /// The number of entries that the source lacks, or has with another value.
    pub different_count: u64,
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
    /// What applications will notice after this request, or after the promotion that it has checked.
    pub warnings: Vec<String>,
    /// Why the promotion that it has checked would be refused.
    pub blockers: Vec<String>,
    /// The `warnings` that name records which a group would miss.
    pub losses: Vec<String>,
    /// The result of `verify`.
    pub verification: Option<Verification>,
    /// The result of `adopt`.
    pub adoption: Option<Adoption>,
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
    /// The state of the mirror or the topic.
    pub state: State,
    /// Its partitions.
    pub partitions: u64,
    /// The partitions that have stopped.
    pub partitions_stopped: u64,
    /// The records here, in unpromoted partitions.
    pub records: u64,
    /// The records that the source had beyond those when it last responded; `None` if that is unknown for a
    /// partition, as while the gap of a forced promotion lies ahead.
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
    /// The patterns of the topics that it leaves out.
    pub excluded_topic_patterns: Vec<String>,
    /// The patterns of the groups that it leaves out.
    pub excluded_group_patterns: Vec<String>,
    /// The flags among `--drop-deleted-groups`, `--follow-acls`, `--follow-users` and
    /// `--accept-one-replica` that are on, without
    /// their dashes.
    pub options: Vec<String>,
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
    /// What needs attention, but blocks no promotion.
    pub warnings: Vec<String>,
    /// Its groups and queues, those that need attention first. Empty in a list of mirrors.
    pub group_statuses: Vec<GroupStatus>,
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

/// What keeps offsets at a source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupKind {
    /// A consumer group or a subscription.
    #[default]
    Consumer,
    /// A share group.
    Share,
    /// The workers of a queue.
    Queue,
}

/// How a group's offsets here compare with those at the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupState {
    /// The offsets cannot be copied.
    Failed,
    /// The offsets still move at the source.
    Active,
    /// The offsets are beyond the copied records.
    Behind,
    /// Consumers in this cluster have their own.
    Local,
    /// The source no longer has some or all of the offsets.
    Deleted,
    /// The offsets are equal.
    #[default]
    Copied,
}

/// The status of a mirrored group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupStatus {
    /// Its name, cut to 255 characters.
    pub name: String,
    /// Its kind.
    pub kind: GroupKind,
    /// The group's state.
    pub state: GroupState,
    /// Why it has failed, or what its consumers will notice after a promotion.
    pub notes: Vec<String>,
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
    /// The disk space for all replicas of the matching topics.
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
    /// The first of the topics that it concerns.
    pub topics: Vec<String>,
}
