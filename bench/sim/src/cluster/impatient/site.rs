//! The machines of the impatient operator's cluster, or of its clone, and the commands that they take.

use super::{SECOND, TIERED};
use crate::cluster::hardware::SECOND_DRIVE;
use crate::cluster::sim_node;
use crate::transport::{Dialect, KafkaClient, NativeClient, Response};
use flumen_admin::health;
use flumen_engine::tiering::api::Operation;
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, DiskTrigger, MemBackend, MemProcess};
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::{ProduceRequest, ProduceResponse, TopicName};
use flumen_kafka::{Api, codes};
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::{Kind, NodeId, Offset, PartitionNumber, ShardId, UnixMillis};
use flumen_wire::node::{ChangeSettingsRequest, TieringRequest};
use flumen_wire::{AlterTopicRequest, Request, StatusRequest};
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const RECORD_BYTES: usize = 20_000;
/// The cluster gives an empty node its id back after ten seconds.
pub(super) const JOIN_TIME: Duration = Duration::from_secs(14);
const ATTEMPTS: usize = 9;
const SLOW_BYTES_PER_SECOND: u64 = 20_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum DriveCommand {
    Replace,
    Retry,
    Fail,
}

#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) backend: MemBackend,
    pub(crate) machines: Vec<ClusterMachine>,
    /// The number of the first machine, and the initial members of the original cluster. The others join.
    first: usize,
    size: usize,
    /// The drives that the operator has put on the shelf so far.
    shelved: Cell<usize>,
    /// Whether the records are small enough to go through the journal. Otherwise most bypass it.
    pub(crate) journals_records: bool,
}

impl Site {
    pub(crate) fn new(
        backend: &MemBackend,
        machines: Vec<ClusterMachine>,
        first: usize,
        size: usize,
    ) -> Site {
        Site {
            backend: backend.clone(),
            machines,
            first,
            size,
            shelved: Cell::new(0),
            journals_records: false,
        }
    }

    fn numbers(&self) -> Range<usize> {
        self.first..self.first + self.machines.len()
    }

    pub(crate) fn start(&self, node: usize) -> MemProcess {
        self.start_as(node, NodeId(node as u32 + 1))
    }

    /// Starts the node of a machine. Nothing restarts it after a failure.
    pub(super) fn start_as(&self, node: usize, id: NodeId) -> MemProcess {
        let mut config = sim_node::config(self.first + node, self.size, 2);
        config.data = sim_node::data(2);
        config.limits.catch_up_bytes_per_second = SLOW_BYTES_PER_SECOND;
        if self.journals_records {
            config.limits.journal_bypass_bytes_min = 2 * RECORD_BYTES;
        }
        config.cluster.take_if(|_| self.size == 1);
        if let Some(cluster) = &mut config.cluster {
            cluster.node = Some(id);
            cluster.join.retain(|_| node >= self.size || id != NodeId(node as u32 + 1));
        }
        sim_node::start_until_failure(&self.backend, &self.machines[node], &config)
    }

    pub(crate) fn start_all(&self) {
        (0..self.machines.len()).for_each(|node| drop(self.start(node)));
    }

    /// Tries the nodes in turn, until one gives a definite response.
    async fn attempt<T>(&self, send: impl AsyncFn(NativeClient) -> Response<T>) -> Result<T, String> {
        for number in self.numbers().cycle().take(ATTEMPTS) {
            match send(NativeClient::at(&self.backend, "operator", sim_node::native(number))).await {
                Response::Ok(reply) => return Ok(reply),
                Response::Refused(error) if error.kind() == Kind::Invalid => return Err(error.message),
                _ => self.backend.sleep(SECOND / 5).await,
            }
        }
        Err("no node responds".to_owned())
    }

    pub(crate) async fn call<R: Request>(&self, request: &R) -> Result<R::Reply, String> {
        self.call_shard(ShardId(0), request).await
    }

    pub(super) async fn call_shard<R: Request>(
        &self,
        shard: ShardId,
        request: &R,
    ) -> Result<R::Reply, String> {
        self.attempt(async |mut client| client.request(shard, request).await).await
    }

    pub(super) async fn tiering(&self, operation: Operation) -> Result<Value, String> {
        let reply = self.call(&TieringRequest { json: json!(operation).to_string() }).await?;
        Ok(serde_json::from_str(&reply.json).expect("it is JSON"))
    }

    /// The problems that `flumen cluster check` finds.
    pub(super) async fn problems(&self) -> Vec<String> {
        let mut statuses = BTreeMap::new();
        for number in self.numbers() {
            let mut client = NativeClient::at(&self.backend, "operator", sim_node::native(number));
            let mut shards = Vec::new();
            for shard in [0, 1].map(ShardId) {
                let reply = client.request(shard, &StatusRequest {}).await.ok();
                shards.extend(
                    reply.map(|reply| serde_json::from_str::<Value>(&reply.json).expect("it is JSON")),
                );
            }
            statuses.extend((shards.len() == 2).then_some((number as u64 + 1, shards)));
        }
        let cluster = match statuses.values().next().cloned() {
            None => return vec!["no node responds".to_owned()],
            Some(local) if self.size == 1 => health::standalone_node(local),
            Some(local) => health::snapshot::Cluster::merge(&local, statuses),
        };
        cluster.problems().into_iter().map(|problem| problem.text).collect()
    }

    /// Runs `flumen repair --accept-loss` on a stopped node, and returns the offsets that it has given up.
    pub(super) async fn repair(
        &self,
        node: usize,
        topic: &'static str,
        number: u32,
    ) -> Result<Vec<(Offset, Offset)>, String> {
        let result = Arc::new(OnceLock::new());
        let shared = result.clone();
        let main = move |backend| async move {
            let (data, limits) = (sim_node::data(2), sim_node::limits());
            let _ = shared.set(
                flumen_simulated_node::repair(&backend, &data, &limits, topic, PartitionNumber(number)).await,
            );
        };
        self.machines[node].start(|_| vec![main]).ended().await;
        result.get().expect("nothing interrupts it").clone().map_err(|error| error.message)
    }

    /// Changes a setting of the tiered topic.
    pub(super) async fn alter(&self, key: &str, value: &str) -> Result<(), String> {
        self.call(&AlterTopicRequest {
            name: TIERED.to_owned(),
            settings: vec![(key.to_owned(), value.to_owned())],
        })
        .await
        .map(drop)
    }

    pub(crate) fn kafka(&self, number: usize) -> KafkaClient {
        KafkaClient::at(&self.backend, "operator", Dialect::Librdkafka, sim_node::kafka(number))
    }

    /// Makes new replicas copy as slowly as if they had terabytes, or ends that.
    pub(crate) async fn throttle(&self, is_on: bool) -> Result<(), String> {
        let key = "limits.catch_up_bytes_per_second".to_owned();
        let (set, unset) =
            if is_on { (Vec::new(), vec![key]) } else { (vec![(key, "64MiB".to_owned())], Vec::new()) };
        self.call(&ChangeSettingsRequest { node: None, set, unset }).await.map(drop)
    }

    /// Offers a record to each node, and returns its offset if one acknowledges it.
    pub(crate) async fn produce(&self, topic: &'static str, partition: u32, number: u64) -> Option<u64> {
        let mut batch = BatchBuilder::new(1 << 20, Compression::None).ok()?;
        batch
            .append(
                UnixMillis(self.backend.wall_ms()),
                None,
                Some(&number.to_le_bytes().repeat(RECORD_BYTES / 8)),
                &[],
            )
            .ok()?;
        let data =
            PartitionProduceData::default().with_index(partition as i32).with_records(Some(batch.finish()));
        let topic =
            TopicProduceData::default().with_name(TopicName(topic.into())).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_topic_data(vec![topic]);
        for number in self.numbers() {
            let response: Option<ProduceResponse> =
                self.kafka(number).request(Api::Produce, &request, SECOND / 2).await;
            let part = response.and_then(|mut response| response.responses.pop()?.partition_responses.pop());
            if let Some(part) = part.filter(|part| part.error_code == codes::NONE) {
                return Some(part.base_offset as u64);
            }
        }
        None
    }

    /// Stops a node, mounts a drive from the shelf or none, runs a command, and starts the node. If the
    /// command refuses, the operator mounts the previous drive again.
    pub(super) async fn swap_drive(
        &self,
        node: usize,
        from_shelf: Option<usize>,
        command: DriveCommand,
    ) -> Result<(), String> {
        let disk = self.machines[node].world();
        let shelf = |place| format!("/shelf-{place}");
        self.machines[node].cut_power();
        let previous = shelf(self.shelved.replace(self.shelved.get() + 1));
        // After `flumen drive fail`, nothing is mounted.
        let _ = disk.remount(SECOND_DRIVE, &previous);
        from_shelf.inspect(|place| drop(disk.remount(shelf(*place), SECOND_DRIVE)));
        let mut result =
            self.run_drive_command(node, command, self.backend.entropy().is_multiple_of(4)).await;
        if result.is_none() {
            // The command may already have taken effect, so the operator ignores a refusal of the second run.
            result = self.run_drive_command(node, command, false).await.map(|_| Ok(()));
        }
        let result = result.expect("nothing interrupts the second run");
        if result.is_err() {
            from_shelf.inspect(|place| drop(disk.remount(SECOND_DRIVE, shelf(*place))));
            let _ = disk.remount(&previous, SECOND_DRIVE);
        }
        self.start(node);
        result
    }

    /// `None` if a power cut has ended the command.
    async fn run_drive_command(
        &self,
        node: usize,
        command: DriveCommand,
        is_interrupted: bool,
    ) -> Option<Result<(), String>> {
        let result = Arc::new(OnceLock::new());
        let shared = result.clone();
        let main = move |backend| async move {
            let drive = (&sim_node::data(2), 1);
            let limits = sim_node::limits();
            let _ = shared.set(match command {
                DriveCommand::Replace => {
                    flumen_simulated_node::replace_drive(&backend, drive, false, &limits).await
                }
                DriveCommand::Retry => flumen_simulated_node::retry_drive(&backend, drive, &limits).await,
                DriveCommand::Fail => flumen_simulated_node::fail_drive(&backend, drive).await,
            });
        };
        let process = self.machines[node].start(|_| vec![main]);
        let machine = self.machines[node].clone();
        if is_interrupted {
            let trigger =
                DiskTrigger { path: "/".to_owned(), changes: 1 + self.backend.entropy() % 30, polls: 1 };
            process.at_change(trigger, move || machine.cut_power());
        }
        process.ended().await;
        Some(result.get()?.as_ref().map(drop).map_err(ToString::to_string))
    }

    /// Starts a node on empty drives. If it does not join, the operator returns to the old ones.
    pub(super) async fn wipe(&self, node: usize) -> Result<(), String> {
        let machine = &self.machines[node];
        machine.cut_power();
        let shelved = machine.world().copy();
        machine.replace_disk();
        self.start(node);
        self.backend.sleep(JOIN_TIME).await;
        if self.is_online(node, ShardId(0)).await {
            return Ok(());
        }
        machine.cut_power();
        let empty = machine.world().copy();
        machine.world().copy_disk_from(&shelved);
        self.start(node);
        self.backend.sleep(JOIN_TIME).await;
        // The cluster may have accepted the empty drives in the last moment.
        if !self.is_online(node, ShardId(0)).await {
            machine.cut_power();
            machine.world().copy_disk_from(&empty);
            self.start(node);
        }
        Err("the cluster does not accept the empty node".to_owned())
    }

    pub(super) async fn is_online(&self, node: usize, shard: ShardId) -> bool {
        let mut client = NativeClient::at(&self.backend, "operator", sim_node::native(node));
        client
            .request(shard, &StatusRequest {})
            .await
            .ok()
            .is_some_and(|status| !status.json.contains("\"offline\":\""))
    }

    /// The places of a node's drives on the shelf, oldest first.
    pub(super) fn shelf_of(&self, node: usize) -> Vec<usize> {
        let files = self.machines[node].world().files();
        (0..self.shelved.get())
            .filter(|place| files.iter().any(|(path, _)| path.starts_with(format!("/shelf-{place}"))))
            .collect()
    }

    /// Tries the drives on the shelf, while a node's second shard is offline.
    pub(super) async fn restore_drives(&self) {
        for node in self.numbers().cycle().take(self.machines.len() * (1 + self.shelved.get())) {
            if !self.is_online(node, ShardId(1)).await {
                for place in self.shelf_of(node) {
                    if self.swap_drive(node, Some(place), DriveCommand::Retry).await.is_ok() {
                        break;
                    }
                }
                self.backend.sleep(6 * SECOND).await;
            }
        }
    }
}
