//! Tests of the security mode with which a node starts: in a new cluster, in an existing one, after a crash,
//! from a backup, and without a quorum.

use super::fixture::*;
use crate::common::{MemHost, NativeClient};
use bytes::Bytes;
use flumen_access::LoginConfig;
use flumen_engine::backup::{BackupSource, async_trait};
use flumen_engine::{CompactedChunk, Records};
use flumen_io::IoBackend;
use flumen_io::mem::DiskTrigger;
use flumen_model::security::{Operation, ResourceType, SecurityMode};
use flumen_model::{Code, NodeId, Offset, RaftGroupId, Result};
use flumen_node::{InitialMode, NodeConfig, SecurityConfig};
use flumen_sasl::Credentials;
use flumen_simulated_node as simulated;
use flumen_simulated_node::back_up;
use flumen_wire::{CopyRequest, HelloRequest, MetadataRequest, RECOVERY_CLIENT_ID, RecoverRequest};
use std::rc::Rc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn with_initial_mode(initial_mode: InitialMode) -> impl Fn(&mut NodeConfig) {
    move |config| {
        config.security = Some(SecurityConfig { initial_mode, ..simulated::security(LoginConfig::default()) })
    }
}

fn with_security(config: &mut NodeConfig) {
    with_initial_mode(InitialMode::EnforceOrRefuse)(config);
}

fn observing(config: &mut NodeConfig) {
    with_initial_mode(InitialMode::Observe)(config);
}

fn without_security(config: &mut NodeConfig) {
    config.security = None;
}

fn unsecured(nodes: u32) -> Setup {
    Setup { nodes, is_secured: false, ..Setup::default() }
}

impl Secured {
    /// Whether a client without a login gets metadata from a node right now.
    async fn is_open(&self, id: u32) -> bool {
        let hello = HelloRequest::following(RECOVERY_CLIENT_ID, None);
        let Some(client) = NativeClient::try_connect(&self.backend, self.native_address(id), hello).await
        else {
            return false;
        };
        matches!(client.try_call(&MetadataRequest { topics: Vec::new() }).await, Some(Ok(_)))
    }

    /// Waits until the running nodes are ready, and asserts that none serves an anonymous client meanwhile.
    async fn wait_ready_and_never_open(&self) {
        let mut starting = self.alive();
        for _ in 0..15_000 {
            for id in std::mem::take(&mut starting) {
                starting.extend((!self.is_ready(id)).then_some(id));
                assert!(!self.is_open(id).await, "node {id} is open");
            }
            if starting.is_empty() {
                return;
            }
            self.backend.sleep(Duration::from_millis(2)).await;
        }
        panic!("a node does not become ready");
    }

    async fn restart_with(&self, id: u32, change: impl FnOnce(&mut NodeConfig)) {
        self.kill(id);
        self.start_with(id, change);
        self.wait_ready().await;
    }

    async fn assert_needs_security(&self, id: u32) {
        self.start_with(id, without_security);
        let error = self.failure(id).await;
        assert!(error.code == Code::InvalidSetting && error.message.contains("--security"), "{error}");
    }
}

#[test]
fn a_new_node_or_cluster_is_never_open_and_the_admin_can_log_in_as_soon_as_it_is_ready() {
    for nodes in [1, 3] {
        run(1, Setup { nodes, is_started: false, ..Setup::default() }, move |s| async move {
            (1..=nodes).for_each(|id| s.start(id));
            s.wait_ready_and_never_open().await;
            for id in 1..=nodes {
                assert_eq!(s.tables(id).mode(), Some(SecurityMode::Enforce));
                s.native(id, 1, ADMIN).await;
                s.kafka(id, ADMIN).await;
            }
        });
    }
}

#[test]
fn nodes_that_start_together_with_their_founder_enforce() {
    for delay_ms in (0..60).step_by(10) {
        run(delay_ms, Setup { nodes: 3, is_started: false, ..Setup::default() }, move |s| async move {
            s.start(4);
            s.start(5);
            s.backend.sleep(Duration::from_millis(delay_ms * 5)).await;
            s.start_with(1, |config| config.cluster.as_mut().unwrap().members.clear());
            s.wait_ready_and_never_open().await;
            assert_eq!([4, 5].map(|id| s.tables(id).mode()), [Some(SecurityMode::Enforce); 2]);
        });
    }
}

#[test]
fn a_power_loss_between_formatting_and_the_first_user_never_leaves_an_open_node() {
    run(2, Setup { is_started: false, ..Setup::default() }, |s| async move {
        let is_interrupted_at = async |path: &str, changes| {
            s.start(1);
            let process = s.process(1);
            let machine = s.machine(1).clone();
            process.at_change(DiskTrigger { path: path.to_owned(), changes, polls: 0 }, move || {
                machine.cut_power()
            });
            assert!(s.cluster.until(10 * SECOND, || process.exit().is_some() || s.is_ready(1)).await);
            let is_interrupted = process.exit().is_some();
            s.kill(1);
            is_interrupted
        };
        for changes in 1.. {
            s.machine(1).replace_disk();
            assert!(is_interrupted_at("super.B", 2).await);
            s.assert_needs_security(1).await;
            if !is_interrupted_at("shard-00/journal", changes).await {
                return assert!(changes > 2, "the metadata and the admin are separate writes");
            }
            s.assert_needs_security(1).await;
            s.start(1);
            s.wait_ready_and_never_open().await;
            assert_eq!(s.tables(1).mode(), Some(SecurityMode::Enforce), "write {changes}");
            s.kill(1);
        }
    });
}

#[test]
fn an_existing_single_node_enforces_at_once() {
    for (nodes, mode) in [
        (1, InitialMode::EnforceOrRefuse),
        (1, InitialMode::EnforceOrObserve),
        (3, InitialMode::EnforceOrRefuse),
    ] {
        run(3, Setup { is_started: false, ..unsecured(nodes) }, move |s| async move {
            let alone = |config: &mut NodeConfig| {
                config.cluster.iter_mut().for_each(|cluster| cluster.members.clear())
            };
            s.start_with(1, alone);
            s.wait_ready().await;
            s.kill(1);
            s.start_with(1, |config| {
                alone(config);
                with_initial_mode(mode)(config);
            });
            s.wait_ready_and_never_open().await;
            assert_eq!(s.tables(1).mode(), Some(SecurityMode::Enforce));
            s.native(1, 0, ADMIN).await;
        });
    }
}

#[test]
fn a_member_of_an_unsecured_cluster_starts_with_security_only_if_it_may_observe() {
    for id in [3, 4] {
        run(3, unsecured(3), move |s| async move {
            if id == 3 {
                s.kill(id);
            }
            s.start_with(id, with_security);
            let error = s.failure(id).await;
            assert!(
                error.code == Code::InvalidSetting && error.message.contains("initial_security_mode"),
                "{error}"
            );
            s.start_with(id, with_initial_mode(InitialMode::EnforceOrObserve));
            s.wait_ready().await;
            s.wait("it observes", async || {
                (s.tables(id).mode() == Some(SecurityMode::Observe)).then_some(())
            })
            .await;
            s.restart_with(1, with_security).await;
            assert!(s.is_open(1).await, "the stored mode is kept");
        });
    }
}

#[test]
fn a_node_or_cluster_that_is_asked_to_observe_runs_without_security_until_it_enforces() {
    for nodes in [1, 3] {
        run(3, unsecured(nodes), move |s| async move {
            for id in 1..=nodes {
                s.restart_with(id, observing).await;
                assert!(s.is_open(id).await);
            }
            s.wait("all observe", async || (1..=nodes).all(|id| s.tables(id).mode().is_some()).then_some(()))
                .await;
            assert_eq!(s.tables(1).mode(), Some(SecurityMode::Observe));
            s.restart_with(1, without_security).await;
            s.restart_with(1, with_security).await;

            s.set_mode(SecurityMode::Enforce).await;
            s.kill(1);
            s.assert_needs_security(1).await;
            s.start_with(1, observing);
            s.wait_ready_and_never_open().await;

            s.set_mode(SecurityMode::Off).await;
            s.restart_with(1, without_security).await;
            assert!(s.is_open(1).await);
        });
    }
}

#[test]
fn a_restart_with_security_does_not_wait_for_an_offline_node() {
    run(4, Setup { is_started: false, ..unsecured(3) }, |s| async move {
        s.start_with(1, |config| config.cluster = None);
        s.wait_ready().await;
        s.kill(1);
        s.start_with(1, |config| config.cluster.as_mut().unwrap().members.clear());
        for id in [4, 5] {
            s.wait_ready().await;
            s.start(id);
        }
        s.wait_ready().await;
        s.backend.sleep(10 * SECOND).await;
        s.kill(5);
        s.backend.sleep(10 * SECOND).await;
        s.restart_with(4, observing).await;
        s.wait("it observes", async || (s.tables(4).mode() == Some(SecurityMode::Observe)).then_some(()))
            .await;
        s.native(4, 0, ADMIN).await;
    });
}

#[test]
fn a_new_or_replaced_node_follows_an_unsecured_cluster() {
    for id in [3, 4] {
        run(5, unsecured(3), move |s| async move {
            if id == 3 {
                s.kill(id);
                s.machine(id).replace_disk();
            }
            s.start_with(id, observing);
            s.wait_ready().await;
            s.backend.sleep(SECOND).await;
            assert_eq!(s.tables(id).mode(), Some(SecurityMode::Observe));
            assert!(s.is_open(id).await && s.is_open(1).await);
            s.restart_with(id, without_security).await;
        });
    }
}

#[test]
fn a_node_that_joins_an_enforcing_cluster_is_never_open_and_does_not_reset_the_admin() {
    on_cluster(6, |s| async move {
        for mode in [SecurityMode::Off, SecurityMode::Observe, SecurityMode::Enforce] {
            s.set_mode(mode).await;
        }
        s.kill(3);
        s.machine(3).replace_disk();
        for id in [3, 4] {
            s.start_with(id, |config| {
                config.security.as_mut().unwrap().admin_credentials = simulated::credentials("another");
            });
            s.wait_ready_and_never_open().await;
            s.native(id, 0, ADMIN).await;
        }
    });
}

#[test]
fn a_node_without_security_may_join_after_enforce_has_ended_and_stops_when_it_returns() {
    on_cluster(7, |s| async move {
        s.set_mode(SecurityMode::Off).await;
        s.start_with(4, without_security);
        s.wait_ready().await;
        s.backend.sleep(3 * SECOND).await;
        assert!(s.is_ready(4) && s.is_open(4).await);
        s.set_mode(SecurityMode::Enforce).await;
        assert!(s.failure(4).await.message.contains("enforces security"));
        s.isolate(4);
        s.assert_needs_security(4).await;
    });
}

#[test]
fn a_node_that_was_offline_when_enforce_began_does_not_return_open() {
    on_cluster(8, |s| async move {
        s.set_mode(SecurityMode::Observe).await;
        s.kill(3);
        s.set_mode(SecurityMode::Enforce).await;
        s.start(3);
        s.wait_ready_and_never_open().await;
    });
}

struct Source(Rc<NativeClient>);

#[async_trait(?Send)]
impl BackupSource for Source {
    async fn snapshot(&mut self, raft_group: RaftGroupId) -> Result<Bytes> {
        Ok(self
            .0
            .call(&CopyRequest { group: raft_group, from: None, to: Offset(0), position: 0 })
            .await?
            .piece)
    }

    async fn records(&mut self, raft_group: RaftGroupId, (from, to): (Offset, Offset)) -> Result<Records> {
        let reply =
            self.0.call(&CopyRequest { group: raft_group, from: Some(from), to, position: 0 }).await?;
        Ok(Records { runs: vec![reply.piece], end: reply.end })
    }

    async fn compacted_records(&mut self, _: RaftGroupId, _: (Offset, Offset)) -> Result<CompactedChunk> {
        unreachable!("no topic is compacted")
    }

    fn expect_records(&mut self, _: u64) {}
}

/// Backs node 1 up to the disk of another machine.
async fn back_up_to(s: &Secured, id: u32) {
    let config = NodeConfig { security: None, ..s.config(id) };
    let source = s.native_address(1);
    let copy = move |backend: MemHost| async move {
        let client = NativeClient::connect_secure(&backend, source, 0).await;
        client.login(&credentials_of(ADMIN)).await.unwrap();
        assert!(back_up(&backend, &config, &mut Source(client)).await.unwrap().missing.is_empty());
    };
    s.machine(id).start(|_| vec![copy]).ended().await;
}

#[test]
fn a_backup_keeps_users_and_acls_and_needs_security_while_its_source_enforces() {
    on_node(9, |s| async move {
        let orders = s.create_topic("orders", 1).await[0];
        s.add_user("app").await;
        s.allow("app", Operation::Write, ResourceType::Topic, "orders").await;
        back_up_to(&s, 2).await;
        back_up_to(&s, 3).await;
        s.set_mode(SecurityMode::Observe).await;
        back_up_to(&s, 3).await;
        s.kill(1);

        s.assert_needs_security(2).await;
        s.start(2);
        s.wait_ready_and_never_open().await;
        let app = s.native(2, 0, "app").await;
        app.produce(orders, &["restored"]).await.unwrap();
        assert_eq!(app.read_all(orders, 0).await.unwrap_err().code, Code::TopicAuthorizationFailed);

        s.start_with(3, without_security);
        s.wait_ready().await;
    });
}

/// Recovers node 1 of three, from its own machine.
async fn recover_as(
    backend: &MemHost,
    address: std::net::SocketAddr,
    credentials: &Credentials,
) -> Result<()> {
    let client = loop {
        let hello = secure_hello(RECOVERY_CLIENT_ID, 0);
        match NativeClient::try_connect(backend, address, hello).await {
            Some(client) => break client,
            None => backend.sleep(SECOND).await,
        }
    };
    client.login(credentials).await?;
    client.call(&RecoverRequest { lost: vec![NodeId(2), NodeId(3)], is_confirmed: true }).await.map(drop)
}

#[test]
fn the_last_node_is_recovered_without_a_quorum_by_a_super_user_only_and_keeps_its_users() {
    for (seed, credentials) in [(10, credentials_of(ADMIN)), (11, Credentials::local_token(LOCAL_TOKEN))] {
        on_cluster(seed, |s| async move {
            s.add_user("app").await;
            s.allow("app", Operation::All, ResourceType::Cluster, "kafka-cluster").await;
            s.backend.sleep(2 * SECOND).await;
            for id in 1..=3 {
                s.machine(id).cut_power();
                s.kill(id);
            }
            s.start(1);
            s.backend.sleep(15 * SECOND).await;
            assert!(!s.is_open(1).await);
            let address = s.native_address(1);
            assert!(recover_as(&s.backend, address, &credentials_of("app")).await.is_err());
            let recover = move |backend: MemHost| async move {
                recover_as(&backend, address, &credentials).await.unwrap();
            };
            s.machine(1).start(|_| vec![recover]).ended().await;
            s.wait_ready_and_never_open().await;
            s.native(1, 0, "app").await;
        });
    }
}
