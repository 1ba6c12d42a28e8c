//! The requests for a source's brokers, topics, settings, sizes and ACLs.

use super::{Decoder, Encoder, SourceRequest};
use crate::Api;
use flumen_model::Result;
use flumen_model::security::{Acl, Operation, PatternType, Permission, ResourceType};
use uuid::Uuid;

/// A key that Flumen describes only if it is requested alone. Its first entry is the id of the topic that
/// this one was mirrored from, a space, and the time of the promotion in ms. After the promotion, one entry
/// for each partition follows, with the offset at which the copy ended.
pub const MIRROR_ORIGIN: &str = "flumen.mirror.origin";

/// The prefix of a key of the brokers that Flumen describes only if it is requested alone, and only to a
/// super user over TLS. The version of the security tables that the client knows follows it. The first entry
/// is the current version, a space, and the number of further entries. If the version is higher, those are
/// the users and quotas.
pub const MIRROR_USERS: &str = "flumen.mirror.users.after.";

/// The prefix of a key of a queue that Flumen describes only if it is requested alone. The topic's id, a
/// partition's number and an offset follow it, separated by dots. The value has the partition's last ranges
/// of finished jobs that begin below that offset.
pub const MIRROR_FINISHED: &str = "flumen.mirror.finished.";

const DEFAULT_CONFIG_SOURCE: i8 = 5;
const ANY: i8 = 1;

/// Requests the brokers, and these topics or all. It never creates a topic.
pub struct Metadata<'a>(pub Option<&'a [&'a str]>);

/// The response to [`Metadata`].
#[derive(Debug)]
pub struct SourceMetadata {
    /// The id, host and port of each online broker.
    pub brokers: Vec<(i32, String, i32)>,
    /// The cluster id.
    pub cluster: String,
    /// The topics.
    pub topics: Vec<SourceTopic>,
}

/// A topic at a source.
#[derive(Debug)]
pub struct SourceTopic {
    /// The error code.
    pub error: i16,
    /// Its name.
    pub name: String,
    /// Its id; nil before Kafka 2.8.
    pub id: Uuid,
    /// Whether it belongs to the brokers.
    pub is_internal: bool,
    /// Its partitions, sorted by number.
    pub partitions: Vec<SourcePartition>,
}

/// A partition at a source.
#[derive(Clone, Copy, Debug)]
pub struct SourcePartition {
    /// Its number.
    pub number: i32,
    /// The leader's broker id, or −1.
    pub leader: i32,
    /// The leader epoch, or −1.
    pub leader_epoch: i32,
    /// The replication factor.
    pub replicas: usize,
    /// Whether a replica is offline.
    pub has_offline_replica: bool,
}

impl SourceRequest for Metadata<'_> {
    const API: Api = Api::Metadata;
    const VERSIONS: &'static [i16] = &[10, 7];
    type Response = SourceMetadata;

    fn put(&self, out: &mut Encoder, version: i16) {
        match self.0 {
            None => out.null_list(),
            Some(names) => {
                out.list(names, |out, name| if version >= 10 { out.u128(0) } else { out }.text(*name))
            }
        };
        // allow_auto_topic_creation, and the two flags for authorized operations.
        out.i8(0);
        if version >= 8 {
            out.i8(0).i8(0);
        }
    }

    fn read(from: &mut Decoder<'_>, version: i16) -> Result<Self::Response> {
        let brokers = from.skip_throttle_time()?.list(|from| {
            let broker = (from.0.i32()?, from.text()?, from.0.i32()?);
            from.skip_text().map(|_| broker)
        })?;
        let cluster = from.text()?;
        let _controller = from.0.i32()?;
        let topics = from.list(|from| {
            let mut topic = SourceTopic {
                error: from.0.i16()?,
                name: from.text()?,
                id: if version >= 10 { from.0.uuid()? } else { Uuid::nil() },
                is_internal: from.0.i8()? != 0,
                partitions: from.list(|from| {
                    let _error = from.0.i16()?;
                    let number = from.0.i32()?;
                    let leader = from.0.i32()?;
                    let leader_epoch = from.0.i32()?;
                    let replicas = from.count_brokers()?;
                    let _isr = from.count_brokers()?;
                    let offline = from.count_brokers()?;
                    Ok(SourcePartition {
                        number,
                        leader,
                        leader_epoch,
                        replicas,
                        has_offline_replica: offline > 0,
                    })
                })?,
            };
            topic.partitions.sort_unstable_by_key(|partition| partition.number);
            from.skip(if version >= 8 { 4 } else { 0 }).map(|_| topic)
        })?;
        Ok(SourceMetadata { brokers, cluster, topics })
    }
}

/// What has settings.
#[derive(Clone, Copy)]
pub enum ResourceKind {
    /// A topic.
    Topic = 2,
    /// A broker, or with an empty name all.
    Broker = 4,
    /// A consumer group or a share group.
    Group = 32,
}

/// Requests the effective settings of some resources, or one key of each. The response has each name with its
/// settings.
pub struct DescribeConfigs<'a>(pub ResourceKind, pub &'a [&'a str], pub Option<&'a str>);

/// The error code and the settings of one resource.
pub type SourceSettings = (i16, Vec<SourceSetting>);

/// An effective setting at a source.
#[derive(Clone, Debug)]
pub struct SourceSetting {
    /// Its key.
    pub key: String,
    /// Its value.
    pub value: String,
    /// Neither the topic nor the broker sets it.
    pub is_default: bool,
}

impl SourceRequest for DescribeConfigs<'_> {
    const API: Api = Api::DescribeConfigs;
    const VERSIONS: &'static [i16] = &[1];
    type Response = Vec<(String, SourceSettings)>;

    fn put(&self, out: &mut Encoder, _: i16) {
        out.list(self.1, |out, name| match (out.i8(self.0 as i8).text(*name), self.2) {
            (out, Some(key)) => out.i32(1).text(key),
            (out, None) => out.null_list(),
        });
        // include_synonyms
        out.i8(0);
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        let setting = |from: &mut Decoder<'_>| {
            let key = from.text()?;
            let value = from.text()?;
            let _read_only = from.0.i8()?;
            let source = from.0.i8()?;
            let _synonyms = from.skip(1)?.list(|from| from.skip_text()?.skip_text()?.0.i8())?;
            Ok(SourceSetting { key, value, is_default: source == DEFAULT_CONFIG_SOURCE })
        };
        from.skip_throttle_time()?.list(|from| {
            let error = from.0.i16()?;
            let name = from.skip_text()?.skip(1)?.text()?;
            Ok((name, (error, from.list(setting)?)))
        })
    }
}

/// Requests the bytes of each partition on a broker, by topic. The response is empty without Describe on the
/// cluster.
pub struct DescribeLogDirs;

impl SourceRequest for DescribeLogDirs {
    const API: Api = Api::DescribeLogDirs;
    const VERSIONS: &'static [i16] = &[1];
    type Response = Vec<(String, Vec<(i32, i64)>)>;

    fn put(&self, out: &mut Encoder, _: i16) {
        out.null_list();
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        let size = |from: &mut Decoder<'_>| {
            let size = (from.0.i32()?, from.0.i64()?);
            from.skip(9).map(|_| size)
        };
        let directories = from
            .skip_throttle_time()?
            .list(|from| from.skip(2)?.skip_text()?.list(|from| Ok((from.text()?, from.list(size)?))))?;
        Ok(directories.into_iter().flatten().collect())
    }
}

/// Requests all ACLs. The response has an error code, and omits ACLs of types that Flumen lacks.
pub struct DescribeAcls;

impl SourceRequest for DescribeAcls {
    const API: Api = Api::DescribeAcls;
    const VERSIONS: &'static [i16] = &[1];
    type Response = (i16, Vec<Acl>);

    fn put(&self, out: &mut Encoder, _: i16) {
        out.i8(ANY).text(None).i8(ANY).text(None).text(None).i8(ANY).i8(ANY);
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        let error = from.skip_throttle_time()?.0.i16()?;
        let resources = from.skip_text()?.list(|from| {
            let resource_type = from.0.i8()?;
            let name = from.text()?;
            let pattern_type = from.0.i8()?;
            from.list(|from| {
                from.0.charge(1, name.len())?;
                let principal = from.text()?;
                let host = from.text()?;
                let operation = from.0.i8()?;
                let permission = from.0.i8()?;
                let acl = || {
                    Some(Acl {
                        resource_type: ResourceType::from_number(resource_type as u8)?,
                        resource_name: name.clone(),
                        pattern_type: PatternType::from_number(pattern_type as u8)?,
                        principal,
                        host,
                        operation: Operation::from_number(operation as u8)?,
                        permission: Permission::from_number(permission as u8)?,
                    })
                };
                Ok(acl())
            })
        })?;
        Ok((error, resources.into_iter().flatten().flatten().collect()))
    }
}
