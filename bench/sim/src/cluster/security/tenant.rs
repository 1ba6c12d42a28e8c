//! A tenant's clients, one for each way to read or write. Unlike real clients, they keep trying after a
//! denial, mostly on the same connection. Every record holds the time of its creation.

use super::{READ_PARTITION, SharedTopic, TOPIC, WRITE_PARTITION};
use crate::cluster::context::ClusterContext;
use crate::cluster::{REQUEST_TIMEOUT, sim_node};
use crate::oracle::Invariant;
use crate::payload::{RecordId, VALUE_BYTES_MIN, open, value};
use crate::rng::{self, Rng};
use crate::transport::{Dialect, KafkaClient, NativeClient, Response};
use bytes::Bytes;
use flumen_client::Security;
use flumen_io::IoBackend;
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::{FetchRequest, FetchResponse, ProduceRequest, ProduceResponse, TopicName};
use flumen_kafka::{Api, StrBytes, codes};
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::security::ScramMechanism;
use flumen_model::{Code, Offset, ShardId, UnixMillis};
use flumen_sasl::Credentials;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// How long a fetch waits for records.
const FETCH_WAIT_MS: u32 = 1_000;
const FETCH_BYTES: u32 = 1 << 16;
/// The clients stop this long after the revocation.
const LINGER: Duration = Duration::from_secs(3);

/// What a tenant may get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rights {
    /// It has never had any.
    Never,
    /// The tenant has the rights, or is about to.
    Granted,
    /// It has none in this version of the security tables, or in any later one.
    RevokedIn(u64),
    /// They were revoked, but a delayed copy of the grant may restore them.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    KafkaProduce,
    KafkaFetch,
    NativeProduce,
    NativeFetch,
    NativeSubscribe,
}

const ACTIVITIES: [Activity; 5] = [
    Activity::KafkaProduce,
    Activity::KafkaFetch,
    Activity::NativeProduce,
    Activity::NativeFetch,
    Activity::NativeSubscribe,
];

/// The outcome of one attempt.
enum Attempt {
    /// The node has accepted or delivered records, the newest of which was created at this time.
    Served(u64),
    /// The node had no records.
    Empty,
    Denied,
    /// The login or the connection failed, or the node does not lead the partition.
    Failed,
}

/// A user, or a client without a login.
pub(super) struct Tenant {
    shared: Rc<SharedTopic>,
    name: String,
    rights: Cell<Rights>,
    ends_at: Cell<u64>,
    /// The activities that have not succeeded yet.
    unserved: RefCell<Vec<Activity>>,
}

impl Tenant {
    /// Starts the clients of a user with its password. `number` selects their RNG streams.
    pub(super) fn start(
        shared: &Rc<SharedTopic>,
        login: Option<(&str, &str)>,
        rights: Rights,
        number: u64,
    ) -> Rc<Tenant> {
        let tenant = Rc::new(Tenant {
            shared: shared.clone(),
            name: login.map_or("an anonymous client", |(name, _)| name).to_owned(),
            rights: Cell::new(rights),
            ends_at: Cell::new(u64::MAX),
            unserved: RefCell::new(ACTIVITIES.to_vec()),
        });
        let context = &shared.context;
        let credentials =
            login.map(|(name, password)| Credentials::scram(ScramMechanism::Sha256, name, password));
        let security = login.map_or(Security::plaintext(), |(name, password)| {
            Security::plaintext().with_password(name, password).with_nonce_seed(number)
        });
        for activity in ACTIVITIES {
            let kafka = KafkaClient::at(&context.backend, "tenant", Dialect::Librdkafka, sim_node::kafka(0));
            let native = NativeClient::at(&context.backend, "tenant", sim_node::native(0));
            let client = Client {
                tenant: tenant.clone(),
                activity,
                node: 0,
                shard: ShardId(0),
                kafka: kafka.with_credentials(credentials.clone()),
                native: native.with_security(security.clone()),
                is_subscribed: false,
                rng: rng::stream(context.plan.seed, 0x9000 + number * 8 + activity as u64),
            };
            drop(context.backend.spawn(client.run()));
        }
        tenant
    }

    /// The activities that have never succeeded, for a message; empty if there are none.
    pub(super) fn unserved(&self) -> String {
        self.unserved.borrow().iter().map(|activity| format!("{activity:?} ")).collect()
    }

    pub(super) fn revoked(&self, rights: Rights) {
        self.rights.set(rights);
        self.ends_at.set(self.shared.context.backend.now().plus(LINGER).0);
    }

    /// Checks an attempt that began at `since`.
    fn check(&self, activity: Activity, node: usize, since: u64, attempt: &Attempt) {
        let context = &self.shared.context;
        let name = &self.name;
        let process = context.sim_nodes[node].started_at().filter(|started_at| *started_at < since);
        let revoked_at = match (self.rights.get(), process) {
            (Rights::RevokedIn(version), Some(process)) => {
                self.shared.revocations.borrow().applied_at((node, process), version)
            }
            _ => None,
        };
        let node = node + 1;
        match (attempt, revoked_at) {
            (Attempt::Served(_) | Attempt::Empty, _) if self.rights.get() == Rights::Never => {
                let what = format!("node {node} serves {activity:?} of {name}, which has no rights");
                context.report(Invariant::NoAccessWithoutRights, what);
            }
            (Attempt::Served(created_at), Some(revoked_at)) if *created_at > revoked_at => {
                let late = Duration::from_nanos(created_at - revoked_at);
                let what = format!(
                    "node {node} serves {activity:?} of {name} with a record created {late:?} after it \
                     applied the revocation"
                );
                context.report(Invariant::RevocationHolds, what);
            }
            (Attempt::Served(_), _) => {
                self.unserved.borrow_mut().retain(|other| *other != activity);
                context.count(&format!("security: {activity:?} served"), 1);
            }
            (Attempt::Denied, Some(revoked_at)) => {
                let when = if since < revoked_at { "while it waited" } else { "after a revocation" };
                context.count(&format!("security: {activity:?} denied {when}"), 1);
            }
            _ => {}
        }
    }
}

/// One connection of a tenant.
struct Client {
    tenant: Rc<Tenant>,
    activity: Activity,
    node: usize,
    shard: ShardId,
    kafka: KafkaClient,
    native: NativeClient,
    is_subscribed: bool,
    rng: Rng,
}

impl Client {
    async fn run(mut self) {
        let tenant = self.tenant.clone();
        let context = self.tenant.shared.context.clone();
        self.switch_node(&context);
        while !context.is_over() && context.backend.now().0 < tenant.ends_at.get() {
            let since = context.backend.now().0;
            let attempt = self.attempt(&tenant.shared, since).await;
            tenant.check(self.activity, self.node, since, &attempt);
            let wait_ms_max = match attempt {
                Attempt::Served(_) | Attempt::Empty => 40,
                Attempt::Denied if !self.rng.one_in(3) => 200,
                Attempt::Denied | Attempt::Failed => {
                    self.switch_node(&context);
                    if tenant.rights.get() == Rights::Granted { 40 } else { 400 }
                }
            };
            context.backend.sleep(Duration::from_millis(self.rng.between(5, wait_ms_max))).await;
        }
    }

    /// Picks a random node and shard, since a client without rights cannot look up the leader.
    fn switch_node(&mut self, context: &ClusterContext) {
        self.node = self.rng.below(context.plan.nodes as u64) as usize;
        self.shard = ShardId(self.rng.below(context.plan.cores as u64) as u16);
        self.kafka.connect_to(sim_node::kafka(self.node));
        self.native.reconnect_to(sim_node::native(self.node));
        self.is_subscribed = false;
    }

    async fn attempt(&mut self, shared: &SharedTopic, now: u64) -> Attempt {
        let context = &shared.context;
        let offset = Offset(shared.end.get());
        let group = shared.partitions[READ_PARTITION].group;
        match self.activity {
            Activity::KafkaProduce => {
                let request = produce_request(context, WRITE_PARTITION);
                let response: Option<ProduceResponse> =
                    self.kafka.request(Api::Produce, &request, REQUEST_TIMEOUT).await;
                let is_throttled = response.as_ref().is_some_and(|response| response.throttle_time_ms > 0);
                context.count("security: responses with a throttle time", is_throttled.into());
                kafka_attempt(response.and_then(produce_result).map(|(code, _)| (code, Attempt::Served(now))))
            }
            Activity::KafkaFetch => {
                let response: Option<FetchResponse> =
                    self.kafka.request(Api::Fetch, &fetch_request(offset), REQUEST_TIMEOUT).await;
                let part = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
                kafka_attempt(part.map(|part| (part.error_code, received(&part.records.unwrap_or_default()))))
            }
            Activity::NativeProduce => {
                let response =
                    self.native.produce(self.shard, shared.partitions[WRITE_PARTITION].group, batch(context));
                native_attempt(response.await, |_| Attempt::Served(now))
            }
            Activity::NativeFetch => {
                let request = flumen_wire::FetchRequest {
                    group,
                    offset,
                    bytes_max: FETCH_BYTES,
                    wait_ms: FETCH_WAIT_MS,
                    bytes_min: 1,
                };
                native_attempt(self.native.request(self.shard, &request).await, |reply| {
                    received(&reply.batches)
                })
            }
            Activity::NativeSubscribe => {
                let attempt = if self.is_subscribed {
                    native_attempt(self.native.next_push(self.shard).await, |push| received(&push.batches))
                } else {
                    let request =
                        flumen_wire::SubscribeRequest { group, handle: 1, offset, credit_bytes: FETCH_BYTES };
                    native_attempt(self.native.request(self.shard, &request).await, |_| Attempt::Empty)
                };
                self.is_subscribed = matches!(attempt, Attempt::Served(_) | Attempt::Empty);
                attempt
            }
        }
    }
}

fn kafka_attempt(result: Option<(i16, Attempt)>) -> Attempt {
    match result {
        Some((codes::NONE, attempt)) => attempt,
        Some((codes::TOPIC_AUTHORIZATION_FAILED, _)) => Attempt::Denied,
        _ => Attempt::Failed,
    }
}

fn native_attempt<T>(response: Response<T>, served: impl FnOnce(T) -> Attempt) -> Attempt {
    match response {
        Response::Ok(reply) => served(reply),
        Response::Refused(error) if error.code == Code::TopicAuthorizationFailed => Attempt::Denied,
        Response::Refused(_) | Response::Lost => Attempt::Failed,
    }
}

fn received(batches: &[u8]) -> Attempt {
    let created_at = open(batches).records.iter().filter_map(|record| record.id).max();
    created_at.map_or(Attempt::Empty, |created_at| Attempt::Served(created_at.0))
}

/// One record whose id is the current time.
fn batch(context: &ClusterContext) -> Bytes {
    let mut builder = BatchBuilder::new(1 << 20, Compression::None).expect("no codec is needed");
    let value = value(RecordId(context.backend.now().0), VALUE_BYTES_MIN);
    builder
        .append(UnixMillis(context.backend.wall_ms()), None, Some(&value), &[])
        .expect("a small record fits");
    builder.finish()
}

fn topic() -> TopicName {
    TopicName(StrBytes::from_static_str(TOPIC))
}

pub(super) fn produce_request(context: &ClusterContext, partition: usize) -> ProduceRequest {
    let data =
        PartitionProduceData::default().with_index(partition as i32).with_records(Some(batch(context)));
    let topic = TopicProduceData::default().with_name(topic()).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

/// The error code and the offset.
pub(super) fn produce_result(mut response: ProduceResponse) -> Option<(i16, i64)> {
    let part = response.responses.pop()?.partition_responses.pop()?;
    Some((part.error_code, part.base_offset))
}

fn fetch_request(offset: Offset) -> FetchRequest {
    let part = FetchPartition::default()
        .with_partition(READ_PARTITION as i32)
        .with_fetch_offset(offset.0 as i64)
        .with_partition_max_bytes(FETCH_BYTES as i32);
    FetchRequest::default()
        .with_max_wait_ms(FETCH_WAIT_MS as i32)
        .with_min_bytes(1)
        .with_max_bytes(FETCH_BYTES as i32)
        .with_topics(vec![FetchTopic::default().with_topic(topic()).with_partitions(vec![part])])
}
