//! Shared test fixtures: a node on the simulated machine, and scripted clients.

pub mod allocator;
pub mod kafka;
pub mod log;
pub mod packed;
mod packed_files;
pub mod raw;

use bytes::{Buf, Bytes, BytesMut};
use flumen_io::mem::{MemMachine, MemWorld};
use flumen_io::{IoBackend, Read, Stream};
use flumen_log::ShardLogSpec;
use flumen_log::superblock::{FORMAT_VERSION, Superblock};
use flumen_model::batch::{BatchBuilder, BatchView, Batches, Compression};
use flumen_model::node::limits::{FRAME_BYTES_MAX, Limits};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, ShardId, UnixMillis};
use flumen_node::{Handle, Listening, Main, NodeConfig, Observer};
use flumen_simulated_node::mains;
use flumen_wire::*;
use std::cell::RefCell;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub type MemHost = <MemMachine as flumen_io::Machine>::Backend;

pub const NATIVE: &str = "127.0.0.1:9644";

pub fn config(shards: u16) -> NodeConfig {
    NodeConfig {
        data: "/data".into(),
        require_existing: false,
        native: NATIVE.parse().unwrap(),
        kafka: None,
        cluster: None,
        security: None,
        shards,
        limits: limits_with_real_journal(),
        topic_defaults: TopicSettings::default(),
        version: "test",
    }
}

#[derive(Default)]
pub struct NodeEvents {
    pub ready: OnceLock<SocketAddr>,
    pub failed: OnceLock<Error>,
}

impl Observer for NodeEvents {
    fn formatting(&self, _: u64, _: u64) {}

    fn ready(&self, listening: Listening) {
        let _ = self.ready.set(listening.native);
    }

    fn failed(&self, error: Error) {
        let _ = self.failed.set(error);
    }
}

/// Runs a node on `cores` simulated cores with a client on one more, until the client returns (a clean stop)
/// or the machine is stopped by `limit` (a kill).
pub fn run_node<F>(
    world: &MemWorld,
    seed: u64,
    cores: usize,
    config: NodeConfig,
    limit: impl FnOnce(MemMachine) -> MemMachine,
    client: impl FnOnce(MemHost) -> F + Send + 'static,
) -> Arc<NodeEvents>
where
    F: Future<Output = ()> + 'static,
{
    let mut machine = limit(MemMachine::new(world.clone(), seed));
    let seen = Arc::new(NodeEvents::default());
    let handle = Arc::new(Handle::new(cores));
    let mut all: Vec<Main<MemHost>> = mains(&mut machine, cores, config, seen.clone(), handle.clone());
    let observer = seen.clone();
    all.push(Box::new(move |backend: MemHost| {
        Box::pin(async move {
            while observer.ready.get().is_none() {
                assert!(observer.failed.get().is_none(), "the node failed: {:?}", observer.failed.get());
                backend.sleep(Duration::from_millis(1)).await;
            }
            client(backend).await;
            handle.stop();
        })
    }));
    flumen_io::Machine::run(machine, all).expect("the simulated machine runs to its end");
    seen
}

/// [`run_node`] with one core and one shard, until the client returns.
pub fn run_one<F>(
    world: &MemWorld,
    seed: u64,
    client: impl FnOnce(MemHost) -> F + Send + 'static,
) -> Arc<NodeEvents>
where
    F: Future<Output = ()> + 'static,
{
    run_node(world, seed, 1, config(1), |machine| machine, client)
}

/// Creates the topics `orders` and `other` with the records "order 0.", "other 0." and so on, one batch and
/// journal write each.
pub fn fill(world: &MemWorld, records: u64) {
    run_one(world, 1, move |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group = connection.create("orders", 1).await[0];
        let other = connection.create("other", 1).await[0];
        for number in 0..records {
            connection.produce(raft_group, &[&format!("order {number}.")]).await.unwrap();
            connection.produce(other, &[&format!("other {number}.")]).await.unwrap();
        }
    });
}

/// A single-connection native client that sends a request and waits for the response.
pub struct NativeClient<B: IoBackend = MemHost> {
    stream: B::Stream,
    received: RefCell<BytesMut>,
    next: RefCell<u32>,
    pub pushes: RefCell<Vec<(u32, Bytes)>>,
    pub ended: RefCell<Vec<(u32, Error)>>,
    pub leader_updates: RefCell<Vec<LeaderUpdates>>,
}

impl<B: IoBackend> NativeClient<B> {
    pub async fn connect(backend: &B, shard: u16) -> Rc<NativeClient<B>> {
        NativeClient::connect_to(backend, NATIVE.parse().unwrap(), shard).await
    }

    pub async fn connect_to(backend: &B, native: SocketAddr, shard: u16) -> Rc<NativeClient<B>> {
        NativeClient::handshake(backend, native, HelloRequest::new("test", Some(ShardId(shard)))).await
    }

    /// Like [`NativeClient::connect`], in the newest version of the protocol.
    pub async fn connect_newest(backend: &B, shard: u16) -> Rc<NativeClient<B>> {
        NativeClient::connect_newest_to(backend, NATIVE.parse().unwrap(), shard).await
    }

    pub async fn connect_newest_to(backend: &B, native: SocketAddr, shard: u16) -> Rc<NativeClient<B>> {
        NativeClient::handshake(backend, native, HelloRequest::following("test", Some(ShardId(shard)))).await
    }

    async fn handshake(backend: &B, native: SocketAddr, hello: HelloRequest) -> Rc<NativeClient<B>> {
        NativeClient::try_connect(backend, native, hello).await.expect("the node accepts the hello")
    }

    /// `None` if the node is down, or refuses the hello.
    pub async fn try_connect(
        backend: &B,
        native: SocketAddr,
        hello: HelloRequest,
    ) -> Option<Rc<NativeClient<B>>> {
        let stream = backend.connect(native).await.ok()?;
        let connection = Rc::new(NativeClient {
            stream,
            received: RefCell::default(),
            next: RefCell::new(1),
            pushes: RefCell::default(),
            ended: RefCell::default(),
            leader_updates: RefCell::default(),
        });
        let mut out = BytesMut::new();
        encode_opening(0, &hello, &mut out).unwrap();
        connection.send(out.freeze()).await;
        let (_, body) = connection.reply().await?;
        let shard = decode_reply::<HelloRequest>(&body).ok()?.shard;
        assert_eq!(shard, hello.shard_wanted.unwrap_or(ShardId(0)));
        Some(connection)
    }

    pub async fn send(&self, bytes: Bytes) {
        let _ = self.stream.write(vec![bytes]).await;
    }

    /// The next frame; pushes are put aside.
    pub async fn reply(&self) -> Option<(u32, Bytes)> {
        loop {
            let (correlation, role, kind, body) = self.frame().await?;
            match (role, kind) {
                (Role::Reply, _) => return Some((correlation, body)),
                (_, FrameKind::Push) => self.pushes.borrow_mut().push((correlation, body)),
                (_, FrameKind::LeaderUpdates) => {
                    self.leader_updates.borrow_mut().push(Body::get(&body).unwrap())
                }
                _ => self.ended.borrow_mut().push((correlation, decode_push_end(&body).unwrap())),
            }
        }
    }

    /// Waits until there are pushes, and takes them.
    pub async fn take_pushes(&self) -> Vec<(u32, Bytes)> {
        if self.pushes.borrow().is_empty() {
            let Some((correlation, role, kind, body)) = self.frame().await else { return Vec::new() };
            assert_eq!((role, kind), (Role::Push, FrameKind::Push), "no request is pending");
            self.pushes.borrow_mut().push((correlation, body));
        }
        self.pushes.take()
    }

    async fn frame(&self) -> Option<(u32, Role, FrameKind, Bytes)> {
        loop {
            let mut received = self.received.take();
            if let Next::Frame { header, frame_bytes } = frame::next(&received, FRAME_BYTES_MAX).unwrap() {
                let mut frame = received.split_to(frame_bytes);
                self.received.replace(received);
                frame.advance(FRAME_HEADER_BYTES);
                let (kind, role) = FrameKind::of_number(header.kind()).unwrap();
                return Some((header.correlation(), role, kind, frame.freeze()));
            }
            received.reserve(64 * 1024);
            let (read, buf) = self.stream.read(received).await;
            self.received.replace(buf);
            if !matches!(read, Ok(Read::Bytes(_))) {
                return None;
            }
        }
    }

    pub async fn call<R: Request>(&self, request: &R) -> Result<R::Reply> {
        self.try_call(request).await.expect("the connection is open")
    }

    /// `None` if the connection is closed.
    pub async fn try_call<R: Request>(&self, request: &R) -> Option<Result<R::Reply>> {
        let body = self.exchange(|correlation, out| encode_request(correlation, request, out)).await?;
        Some(decode_reply::<R>(&body))
    }

    /// Sends a request of a kind that only this release knows. A closed connection is an error.
    pub async fn call_node<R: Request>(&self, request: &R) -> Result<R::Reply> {
        let body = self.exchange(|correlation, out| encode_request(correlation, request, out)).await;
        decode_reply::<R>(&body.ok_or_else(|| Error::new(Code::Closed, "the node closed the connection"))?)
    }

    async fn exchange(&self, encode: impl FnOnce(u32, &mut BytesMut) -> Result<()>) -> Option<Bytes> {
        let correlation = self.next.replace_with(|next| *next + 1);
        let mut out = BytesMut::new();
        encode(correlation, &mut out).unwrap();
        self.send(out.freeze()).await;
        let (received, body) = self.reply().await?;
        // The highest correlation marks the error with which the node closes a connection.
        assert!([correlation, u32::MAX].contains(&received), "replies come in the order of requests");
        Some(body)
    }

    pub async fn produce(&self, raft_group: RaftGroupId, values: &[&str]) -> Result<Offset> {
        let request = ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: batch(values) };
        Ok(self.call(&request).await?.base_offset)
    }

    pub async fn produce_at(
        &self,
        raft_group: RaftGroupId,
        expected: u64,
        values: &[&str],
    ) -> Result<Offset> {
        let batch = batch(values);
        let body = self.exchange(|correlation, out| {
            node::encode_conditional_produce_header(
                correlation,
                raft_group,
                Offset(expected),
                batch.len(),
                out,
            );
            out.extend_from_slice(&batch);
            Ok(())
        });
        Ok(decode_reply::<ProduceRequest>(&body.await.expect("the connection is open"))?.base_offset)
    }

    pub async fn create(&self, name: &str, partitions: u32) -> Vec<RaftGroupId> {
        let request = CreateTopicRequest { name: name.into(), partitions, settings: Vec::new() };
        self.call(&request).await.unwrap();
        self.groups(name).await
    }

    pub async fn groups(&self, name: &str) -> Vec<RaftGroupId> {
        let topics = self.call(&MetadataRequest { topics: vec![name.into()] }).await.unwrap().topics;
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|partition| partition.group)).collect()
    }

    /// All values from an offset on.
    pub async fn read_all(&self, raft_group: RaftGroupId, from: u64) -> Result<Vec<(u64, String)>> {
        let mut values = Vec::new();
        let mut offset = Offset(from);
        loop {
            let request =
                FetchRequest { group: raft_group, offset, bytes_max: 64 * 1024, wait_ms: 0, bytes_min: 0 };
            let reply = self.call(&request).await?;
            if reply.batches.is_empty() {
                return Ok(values);
            }
            for (at, value) in values_of(&reply.batches) {
                if at >= offset.0 {
                    values.push((at, value));
                }
            }
            offset = Offset(values.last().unwrap().0 + 1);
        }
    }
}

pub fn batch(values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(1 << 20, Compression::None).unwrap();
    for value in values {
        builder.append(UnixMillis(1_000), None, Some(value.as_bytes()), &[]).unwrap();
    }
    builder.finish()
}

pub fn values_of(batches: &Bytes) -> Vec<(u64, String)> {
    let mut values = Vec::new();
    for view in Batches::new(batches) {
        let view: BatchView<'_> = view;
        view.check_crc().unwrap();
        for record in flumen_model::records::Records::new(&view, view.payload()) {
            let record = record.unwrap();
            values.push((record.offset.0, String::from_utf8(record.value.unwrap().to_vec()).unwrap()));
        }
    }
    values
}

/// The simulator's limits with the smallest journal of a real node, which large batches and states need.
pub fn limits_with_real_journal() -> Limits {
    Limits { journal_bytes: Limits::small().journal_bytes, ..Limits::simulation() }
}

/// The first position of a text in a file's bytes. A loop in this unoptimized crate would take seconds for a
/// journal.
pub fn position_of(needle: &[u8], bytes: &[u8]) -> Option<usize> {
    memchr::memmem::find(bytes, needle)
}

/// Creates the superblock for shards that run without a node.
pub async fn create_superblock(backend: &impl IoBackend, spec: &ShardLogSpec, features: u64) {
    let superblock = Superblock {
        sequence: 1,
        format_version: FORMAT_VERSION,
        reader_version_min: FORMAT_VERSION,
        finalized_version: FORMAT_VERSION,
        features,
        directory_id: spec.directory_id,
        cluster_id: uuid::Uuid::nil(),
        node_name: String::new(),
        shards: 1,
        layout: Default::default(),
        journal_files: spec.journal_files as u32,
        journal_file_bytes: spec.journal_file_bytes,
        created_ms: 0,
        member: None,
    };
    superblock.create(backend, &spec.superblock_dir).await.unwrap();
}
