//! `flumen start`: runs a node, reports its state to systemd and the terminal, and watches its cores. It
//! never makes decisions about records.

mod dns;
mod mirror_sources;
mod preflight;
mod progress;
mod reload;
mod signals;
mod watchdog;

pub(crate) use preflight::{create_directory, prepare_other_drives, require_mount, require_mounts};
pub(crate) use signals::stop_on_signals;

use crate::{logging, machine, owner};
use flumen_cli::args::node::StartArgs;
use flumen_cli::exit::Exit;
use flumen_cli::print;
use flumen_config::sizing::{self, SizedNode};
use flumen_config::{Config, LoadedConfig};
use flumen_http::HttpServer;
use flumen_model::node::limits::Limits;
use flumen_model::node::live::NodeSettings;
use flumen_model::{Code, Error, NodeId, Result};
use flumen_node::{
    Address, ClusterConfig, Handle, KafkaConfig, Listening, NodeConfig, Observer, Secret, SecurityConfig,
    code_of,
};
use flumen_secrets::{Security, Watcher};
use progress::{Progress, StartupWork};
use sd_notify::NotifyState;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use watchdog::{Liveness, Watchdog};

/// The states of this many producers fit the largest frame between nodes.
const CLUSTER_PRODUCERS_MAX: usize = 350_000;

/// How often the cores' heartbeats are checked.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The poll interval during startup, which is short so that progress and signals are handled promptly.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An event from a running node.
pub(crate) enum NodeEvent {
    /// The native port is open, which may be long before the node is ready.
    NativeOpened(SocketAddr),
    /// The node is ready for clients.
    Ready(Listening),
    /// The node has failed.
    Failed(Error),
}

/// A node that runs on its own threads.
pub(crate) struct RunningNode {
    backend: machine::Backend,
    pub(crate) handle: Arc<Handle>,
    /// The live settings at startup, sized for this machine.
    initial_settings: NodeSettings,
    events: Receiver<NodeEvent>,
    work: Arc<StartupWork>,
    thread: std::thread::JoinHandle<std::io::Result<()>>,
}

struct EventSender {
    events: SyncSender<NodeEvent>,
    work: Arc<StartupWork>,
    failed: AtomicBool,
}

impl Observer for EventSender {
    fn formatting(&self, done: u64, total: u64) {
        self.work.formatting(done, total);
    }

    fn recovering(&self, done: usize, total: usize) {
        self.work.recovering(done as u64, total as u64);
    }

    fn waiting_for_peers(&self) {
        self.work.waiting_for_peers();
    }

    fn native_opened(&self, address: SocketAddr) {
        let _ = self.events.send(NodeEvent::NativeOpened(address));
    }

    fn ready(&self, listening: Listening) {
        let _ = self.events.send(NodeEvent::Ready(listening));
    }

    fn failed(&self, error: Error) {
        // The first failure is the cause; later ones would only obscure it.
        if !self.failed.swap(true, Ordering::AcqRel) {
            tracing::error!(code = error.code as u16, %error, "the node failed and is stopping");
            let _ = self.events.send(NodeEvent::Failed(error));
        }
    }
}

/// Starts a node on its own threads, in a process that also does other work.
pub(crate) fn launch(config: &Config, security: Option<SecurityConfig>) -> Result<RunningNode> {
    launch_sized(sizing::for_this_machine(config, machine::read_superblock)?, security, false)
}

/// Starts the only node of this process, and keeps all other threads off its cores.
fn launch_alone(
    config: &Config,
    security: Option<SecurityConfig>,
    accepts_loss: bool,
) -> Result<RunningNode> {
    let mut config = config.clone();
    config.require_existing |= preflight::started_marker().is_some();
    let sized = sizing::for_this_machine(&config, machine::read_superblock)?;
    sized.grow_descriptor_table();
    if !sized.other_cpus.is_empty()
        && let Err(error) = flumen_io::executor::confine_process(&sized.other_cpus)
    {
        tracing::warn!(%error, "failed to keep the other threads off the shards' CPUs");
    }
    launch_sized(sized, security, accepts_loss)
}

fn launch_sized(
    sized: SizedNode,
    security: Option<SecurityConfig>,
    accepts_loss: bool,
) -> Result<RunningNode> {
    let SizedNode { config, cpus, placement, .. } = sized;
    let config = &config;
    // An unavailable backend is a matter of permissions; a newer version of the program would not help.
    let host =
        machine::pick(config.io_backend).map_err(|error| Error::new(Code::LimitReached, error.message))?;
    let shards = config.shards.expect("sizing sets the number of shards");
    preflight::check_addresses(config, cpus.len())?;
    preflight::prepare_data_directory(config, &config.data, config.require_existing)?;
    prepare_other_drives(config)?.iter().for_each(|warning| tracing::warn!("{warning}"));
    match config.device_profile() {
        Ok(Some(profile)) => tracing::info!(quality = profile.quality.name(), "found the device profile"),
        Ok(None) => {}
        Err(warning) => tracing::warn!("{warning}"),
    }
    let machine = machine::for_node(host, config, &cpus);
    let node = NodeConfig {
        data: config.data.clone(),
        require_existing: config.require_existing,
        native: config.native,
        kafka: (!config.kafka.is_empty()).then(|| KafkaConfig {
            listeners: config.kafka_listeners(),
            broker_per_core: config.broker_per_core,
            auto_create_topics: config.auto_create_topics,
            default_partitions: config.limits.default_partitions,
        }),
        cluster: cluster_of(config, accepts_loss)?,
        security,
        shards,
        limits: limits_of(config),
        topic_defaults: config.topic.clone(),
        version: env!("CARGO_PKG_VERSION"),
    };
    let cores = cpus.len();
    let sources = mirror_sources::MirrorSources::start(config).map_err(|error| machine_failed(&error))?;
    let stores = flumen_store::Stores::start(config).map_err(|error| machine_failed(&error))?;
    let handle = Arc::new(
        Handle::new(cores)
            .with_placement(placement)
            .with_source_access(sources)
            .with_object_store(Box::new(stores)),
    );
    let initial_settings = config.live_settings();
    handle.configure(initial_settings.clone());
    let (sender, events) = sync_channel(16);
    let work = Arc::new(StartupWork::default());
    let observer =
        Arc::new(EventSender { events: sender, work: work.clone(), failed: AtomicBool::new(false) });
    let node_handle = handle.clone();
    tracing::info!(io_backend = host.name(), ?cpus, shards, "starting");
    let thread = std::thread::Builder::new()
        .name("node".to_owned())
        .spawn(move || {
            let result = flumen_real_node::run(machine, cores, node, observer.clone(), node_handle);
            if let Err(error) = &result {
                observer.failed(machine_failed(error));
            }
            result
        })
        .map_err(|error| {
            Error::new(Code::LimitReached, format!("failed to start the node's thread: {error}"))
        })?;
    Ok(RunningNode { backend: host, handle, initial_settings, events, work, thread })
}

/// The configured limits, except one that would keep a replica from ever catching up.
fn limits_of(config: &Config) -> Limits {
    let mut limits = config.limits.clone();
    if config.peer.is_some() && limits.producers_per_partition_max > CLUSTER_PRODUCERS_MAX {
        tracing::warn!(
            limit = CLUSTER_PRODUCERS_MAX,
            "lowered limits.producers_per_partition_max to the most that a snapshot between nodes can hold; spread \
             a larger fleet over more partitions, by key"
        );
        limits.producers_per_partition_max = CLUSTER_PRODUCERS_MAX;
    }
    limits
}

/// The cluster configuration; `None` for a standalone node.
fn cluster_of(config: &Config, accepts_loss: bool) -> Result<Option<ClusterConfig>> {
    let Some(listen) = config.peer else { return Ok(None) };
    let secret = config.peer_secret_file.as_ref().map(|file| {
        let read_failed = |error| {
            let file = file.display();
            Error::new(
                Code::InvalidSetting,
                format!("failed to read the cluster secret from {file}: {error}"),
            )
        };
        Secret::from_file(&std::fs::read(file).map_err(read_failed)?)
    });
    let members = config
        .initial_cluster
        .iter()
        .map(|(number, (host, port))| (NodeId(*number), Address { host: host.clone(), port: *port }));
    let names = dns::Resolver::start().map_err(|error| machine_failed(&error))?;
    Ok(Some(ClusterConfig {
        node: config.number(),
        join: config.join.clone(),
        accepts_loss,
        rack: config.rack.clone(),
        listen,
        members: members.collect(),
        peer_advertised: config.peer_advertised.clone(),
        native_advertised: config.native_advertised.clone(),
        secret: secret.transpose()?,
        resolver: names,
    }))
}

impl RunningNode {
    /// Waits until the node is ready.
    pub(crate) fn ready(&self) -> Result<Listening> {
        let never = AtomicBool::new(false);
        self.ready_unless(&never, |_| {}).map(|listening| listening.expect("the stop flag is never set"))
    }

    /// Waits until the node is ready, and shows its progress. Returns `None` if `stop` is set first.
    fn ready_unless(&self, stop: &AtomicBool, on_native: impl Fn(SocketAddr)) -> Result<Option<Listening>> {
        let mut progress = Progress::new();
        loop {
            match self.events.recv_timeout(STARTUP_POLL_INTERVAL) {
                Ok(NodeEvent::NativeOpened(address)) => on_native(address),
                Ok(NodeEvent::Ready(listening)) => return Ok(Some(listening)),
                Ok(NodeEvent::Failed(error)) => return Err(error),
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(Error::new(Code::Closed, "the node stopped before it was ready"));
                }
                Err(RecvTimeoutError::Timeout) if stop.load(Ordering::Acquire) => return Ok(None),
                Err(RecvTimeoutError::Timeout) => progress.show(&self.work),
            }
        }
    }

    /// Fails if the node has failed or stopped.
    pub(crate) fn check(&self) -> Result<()> {
        self.poll_ready().map(drop)
    }

    /// Like [`Self::check`], but returns the node's addresses once, when it has become ready.
    pub(crate) fn poll_ready(&self) -> Result<Option<Listening>> {
        // A node sends the cause of its failure before it stops.
        let has_stopped = self.has_stopped();
        for event in self.events.try_iter() {
            match event {
                NodeEvent::NativeOpened(_) => {}
                NodeEvent::Ready(listening) => return Ok(Some(listening)),
                NodeEvent::Failed(error) => return Err(error),
            }
        }
        if has_stopped { Err(Error::new(Code::Closed, "the node has stopped")) } else { Ok(None) }
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.thread.is_finished()
    }

    /// Asks the node to stop, and waits for it.
    pub(crate) fn stop(self) -> Result<()> {
        self.handle.stop();
        match self.thread.join() {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(machine_failed(&error)),
            Err(_) => Err(Error::new(Code::LogFailed, "a core panicked")),
        }
    }

    /// Supervises the node until `stop` is set, the node fails or a core stalls. Calls `tick` every second.
    pub(crate) fn watch(self, stop: &AtomicBool, tick: impl Fn(&RunningNode)) -> Exit {
        let mut log_level = Arc::new(self.initial_settings.log_level.clone());
        let mut cores = Watchdog::new(self.handle.heartbeats());
        loop {
            match self.events.recv_timeout(WATCH_INTERVAL) {
                // After a failure the node's storage is poisoned and some tasks may never finish, so exit
                // immediately.
                Ok(NodeEvent::Failed(error)) => return Exit::of(&error),
                Ok(NodeEvent::NativeOpened(_) | NodeEvent::Ready(_)) => {}
                Err(_) if stop.load(Ordering::Acquire) => break,
                Err(_) if self.thread.is_finished() => break,
                Err(_) => {}
            }
            signals::log_ignored_signal();
            tick(&self);
            if let Some(new) = self.handle.log_level().filter(|new| *new != log_level) {
                logging::set_level(&new);
                log_level = new;
            }
            match cores.check(self.handle.heartbeats()) {
                Liveness::Alive => notify(&[NotifyState::Watchdog]),
                Liveness::Late => {}
                Liveness::Stalled(core) => {
                    tracing::error!(
                        core,
                        "a core has stalled; aborting so that the process can be restarted"
                    );
                    std::process::abort();
                }
            }
        }
        notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
        match self.stop() {
            Ok(()) => Exit::Ok,
            Err(error) => {
                tracing::error!(%error, "failed to shut down cleanly");
                Exit::of(&error)
            }
        }
    }
}

/// The address at which this machine reaches a listener.
fn reachable_locally(mut address: SocketAddr) -> SocketAddr {
    match address {
        _ if !address.ip().is_unspecified() => {}
        SocketAddr::V4(_) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
    }
    address
}

fn notify(state: &[NotifyState<'_>]) {
    // Without systemd there is no receiver, which is not an error.
    let _ = sd_notify::notify(state);
}

fn machine_failed(error: &std::io::Error) -> Error {
    Error::new(code_of(error), format!("the I/O backend failed: {error}"))
}

/// `flumen start`
pub(crate) fn start(loaded: &LoadedConfig, args: &StartArgs) -> Exit {
    run(&loaded.config, args).unwrap_or_else(|error| {
        logging::report_error(&error.message);
        Exit::of_start(&error)
    })
}

fn run(config: &Config, args: &StartArgs) -> Result<Exit> {
    require_mounts(config)?;
    owner::create_files_as_owner_of(&config.data);
    let stop = stop_on_signals()?;
    signals::ignore_routine_signals()?;
    let is_reload_requested = signals::reload_flag()?;
    let security = Security::load(config)?;
    if let Some(security) = &security {
        Watcher::start(security, signals::reload_flag()?)?;
    }
    // Started before the node, so that probes report that it is starting.
    let http = config
        .http
        .map(|address| HttpServer::open(address, config, security.clone(), flumen_cli::COMMIT))
        .transpose()?;
    let running =
        launch_alone(config, security.as_ref().map(|security| security.config.clone()), args.accept_loss)?;
    let on_native = |native| {
        security.iter().for_each(|security| security.write_files(&config.data, reachable_locally(native)))
    };
    let Some(Listening { native, kafka }) = running.ready_unless(&stop, on_native)? else {
        // No client has been served, and the next start resumes as it would after a crash, so the cores are
        // not waited for.
        notify(&[NotifyState::Stopping]);
        tracing::info!("stopped before the node was ready; the next start resumes from here");
        return Ok(Exit::Ok);
    };
    if let Some(server) = &http {
        server.attach(running.handle.clone(), reachable_locally(native));
    }
    let kafka: Vec<String> = kafka.iter().map(ToString::to_string).collect();
    let kafka = if kafka.is_empty() { String::new() } else { format!(" kafka={}", kafka.join(",")) };
    let http = http.map(|server| format!(" http={}", server.address)).unwrap_or_default();
    let serving = format!("native={native}{kafka}{http} host={}", running.backend.name());
    print::out(&format!("ready {serving} data={}\n", config.data.display()));
    notify(&[NotifyState::Ready, NotifyState::Status(&format!("serving {serving}"))]);
    Ok(running.watch(&stop, |node| {
        if is_reload_requested.swap(false, Ordering::AcqRel) {
            reload::reload(node, &args.config, config);
        }
    }))
}
