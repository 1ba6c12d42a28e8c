//! The controller's part in mirrors: a manager for each, and the operators' requests. A manager keeps nothing
//! that the next controller cannot find out again.

mod acls;
mod client;
mod definition;
mod late_writes;
mod offsets;
mod patterns;
mod plan;
mod promotion;
mod replicas;
mod security;
mod settings;
mod status;
mod topics;
mod verify;

use crate::api::{MirrorStatus, NewMirror, Operation, ROWS_MAX, Response};
use crate::{Context, advice};
use client::SourceClient;
use flumen_engine::Controller;
use flumen_engine::metadata::{Command, MetadataView, Mirror, MirrorChange, MirrorId, MirrorPhase, Topic};
use flumen_io::IoBackend;
use flumen_io::local::{Notify, Semaphore, SemaphorePermit, select2, timeout};
use flumen_model::{Code, Error, Result};
use late_writes::LateWrites;
use offsets::{Depth, OffsetSync};
use security::SecuritySync;
use status::LagTrend;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use topics::TopicSync;

/// The pause between two rounds over the source's topics and groups, and between two statuses for the
/// metrics.
const INTERVAL: Duration = Duration::from_secs(2);
/// ACLs and users follow once in this many rounds.
const ROUNDS_PER_SECURITY: usize = 5;
/// How long `delete` waits for a last look at the source.
const LAST_LOOK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long `create` waits for the topics. The rest follow in the background.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(10);

/// Clients must not retry a source's error, or take it for one of this cluster.
fn refusal(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidRequest, message)
}

impl<B: IoBackend> Context<B> {
    fn controller(&self) -> Result<&Controller<B>> {
        self.shard.require_controller()
    }

    /// Fails unless this node is the active controller.
    fn view(&self) -> Result<MetadataView> {
        self.controller()?.metadata.read(|metadata| metadata.view())
    }

    /// Gives the metrics the statuses, and the node's status the mirrors that fail.
    fn publish(&self, statuses: Vec<MirrorStatus>) {
        let failing = statuses.iter().filter(|status| status.progress.partitions_stopped + status.errors > 0);
        self.shard.jobs().mirrors.failing.replace(failing.map(|status| status.name.clone()).collect());
        self.node.statuses.store(Arc::new(statuses));
    }

    async fn change(&self, change: MirrorChange) -> Result<()> {
        Box::pin(self.controller()?.commit_and_wait(&Command::Mirror(Box::new(change)))).await.map(drop)
    }
}

/// The manager of one mirror.
struct Manager<B: IoBackend> {
    context: Rc<Context<B>>,
    id: MirrorId,
    client: RefCell<Rc<SourceClient<B>>>,
    rounds: Cell<usize>,
    topics: TopicSync,
    offsets: OffsetSync,
    security: SecuritySync,
    late_writes: LateWrites,
    trend: LagTrend,
    comparisons: verify::Comparisons,
    /// Rounds and operators' changes exclude each other.
    turn: Semaphore,
    /// Cancels a round, which may be waiting for a dead source.
    interrupt: Notify,
}

impl<B: IoBackend> Manager<B> {
    fn mirror(&self) -> Result<Mirror> {
        self.context.view()?.mirror(self.id).cloned().ok_or_else(|| refusal("the mirror was deleted"))
    }

    /// The client for the mirror's current definition.
    fn client(&self) -> Rc<SourceClient<B>> {
        let view = self.context.shard.view();
        let mut client = self.client.borrow_mut();
        if let Some(mirror) = view.mirror(self.id).filter(|mirror| !client.is_for(mirror)) {
            *client = Rc::new(SourceClient::new(&self.context, mirror));
        }
        client.clone()
    }

    /// Whether the mirror copies a topic, or has promoted it.
    fn has_topic(&self, name: &str) -> bool {
        let view = self.context.view().unwrap_or_default();
        view.topic(name).and_then(|topic| Some(topic.link.as_ref()?.mirror)) == Some(self.id)
    }

    fn check_has_topics(&self, names: &[String]) -> Result<()> {
        let mirror = self.mirror()?.name;
        match names.iter().find(|name| !self.has_topic(name)) {
            Some(name) => Err(refusal(format!(
                "mirror {mirror} has no topic {name:.249}; {} shows its topics",
                advice::command("mirror status", &[&mirror], "")
            ))),
            None => Ok(()),
        }
    }

    fn unpromoted(&self) -> Result<Vec<Arc<Topic>>> {
        Ok(self
            .context
            .view()?
            .topics_of_mirror(self.id)
            .map(|(topic, _)| topic)
            .filter(|topic| topic.active_link().is_some())
            .cloned()
            .collect())
    }

    async fn take_turn(&self) -> Result<SemaphorePermit> {
        self.interrupt.notify_all();
        let permit = self.turn.acquire().await;
        // A cancelled round may have left a proposal.
        self.context.controller()?.latest_metadata_version().await.map(|_| permit)
    }

    async fn round(&self) -> Result<()> {
        let _turn = self.turn.acquire().await;
        promotion::complete(self).await?;
        let phase = self.mirror()?.phase;
        if phase == MirrorPhase::Running {
            let source = self.topics.run(self, false).await?;
            definition::remember_brokers(self).await?;
            self.offsets.run(self, &source, &self.unpromoted()?, Depth::Background).await?;
            if self.rounds.replace(self.rounds.get() + 1).is_multiple_of(ROUNDS_PER_SECURITY) {
                Box::pin(self.security.run(self)).await;
            }
        }
        if phase != MirrorPhase::Paused {
            Box::pin(self.late_writes.run(self)).await?;
        }
        Ok(())
    }

    /// Runs while `is_current`.
    async fn run(&self, is_current: impl Fn() -> bool) {
        let backend = self.context.backend();
        let rounds = async {
            loop {
                // The status has the errors.
                select2(self.interrupt.notified(), Box::pin(self.round())).await;
                backend.sleep(INTERVAL).await;
            }
        };
        let statuses = async {
            while is_current() && !self.context.is_closed.get() {
                if let Ok(status) = status::of(self).await
                    && is_current()
                {
                    let mut all = Vec::clone(&self.context.node.statuses());
                    all.retain(|other| other.name != status.name);
                    all.push(MirrorStatus { topics: Vec::new(), group_statuses: Vec::new(), ..status });
                    self.context.publish(all);
                }
                backend.sleep(INTERVAL).await;
            }
        };
        select2(rounds, statuses).await;
    }
}

/// The managers of all mirrors; none unless this is shard 0 of the controller.
pub(crate) struct Managers<B: IoBackend> {
    context: Rc<Context<B>>,
    /// A manager's task ends when its token is dropped.
    all: RefCell<BTreeMap<MirrorId, Running<B>>>,
}

type Running<B> = (Rc<Manager<B>>, Rc<()>);

impl<B: IoBackend> Managers<B> {
    pub(crate) fn new(context: &Rc<Context<B>>) -> Self {
        Managers { context: context.clone(), all: RefCell::default() }
    }

    /// Starts and stops managers.
    pub(crate) fn update(&self) {
        let view = self.context.view().unwrap_or_default();
        let mut all = self.all.borrow_mut();
        if all.extract_if(.., |id, _| view.mirror(*id).is_none()).count() > 0 {
            self.context.publish(Vec::new());
        }
        for mirror in view.mirrors() {
            all.entry(mirror.id).or_insert_with(|| self.start(mirror));
        }
    }

    fn start(&self, mirror: &Mirror) -> Running<B> {
        let manager = Rc::new(Manager {
            context: self.context.clone(),
            id: mirror.id,
            client: RefCell::new(Rc::new(SourceClient::new(&self.context, mirror))),
            rounds: Cell::new(0),
            topics: TopicSync::default(),
            offsets: OffsetSync::default(),
            security: SecuritySync::default(),
            late_writes: LateWrites::default(),
            trend: LagTrend::default(),
            comparisons: verify::Comparisons::default(),
            turn: Semaphore::new(1),
            interrupt: Notify::new(),
        });
        let token = Rc::new(());
        let running = manager.clone();
        let alive = Rc::downgrade(&token);
        drop(self.context.backend().spawn(async move { running.run(|| alive.strong_count() > 0).await }));
        (manager, token)
    }

    fn named(&self, name: &str) -> Result<Rc<Manager<B>>> {
        let id =
            self.context.view()?.mirrors().iter().find(|mirror| mirror.name == name).map(|mirror| mirror.id);
        let id = id.ok_or_else(|| {
            refusal(format!("there is no mirror {name:.249}; `flumen mirror list` shows all"))
        })?;
        self.update();
        Ok(self.all.borrow()[&id].0.clone())
    }

    pub(crate) async fn handle(&self, operation: Operation) -> Result<Response> {
        let view = self.context.view()?;
        let mut response = Response::default();
        let mut shown = Vec::new();
        match &operation {
            Operation::List => shown.extend(view.mirrors().iter().map(|mirror| &mirror.name)),
            Operation::Status { name } => shown.push(name),
            Operation::Topic { name } => return Ok(Response::of_topic(&view, name)),
            Operation::Create(new) => return Box::pin(self.create(new)).await,
            Operation::Acls { name, dry_run } => {
                response.plan = Some(Box::pin(acls::copy(&*self.named(name)?, *dry_run)).await?)
            }
            Operation::Adopt { name, all } => {
                let manager = self.named(name)?;
                response.adoption = Some(Box::pin(manager.security.adopt(&manager, *all)).await?);
            }
            Operation::Pause { name } => {
                self.set_phase(name, MirrorPhase::Paused).await?;
                shown.push(name);
            }
            Operation::Alter(edit) => {
                response.warnings =
                    Box::pin(definition::alter(&*self.named(&edit.name)?, edit.clone())).await?;
                shown.push(&edit.name);
            }
            Operation::Verify { name, topics, from } => {
                response.verification =
                    Some(Box::pin(verify::step(&*self.named(name)?, topics, from.clone())).await?);
            }
            Operation::Resume { name, topics, accept_loss } => {
                let manager = self.named(name)?;
                manager.check_has_topics(topics)?;
                self.set_phase(name, MirrorPhase::Running).await?;
                let mut selected = manager.unpromoted()?;
                selected.retain(|topic| {
                    topics.is_empty() || topics.iter().any(|name| name == topic.name.as_str())
                });
                status::reports(&self.context, &selected, *accept_loss).await?;
                shown.push(name);
            }
            Operation::CheckPromotion { name, topics } => {
                response = Box::pin(promotion::dry_run(&*self.named(name)?, topics)).await?
            }
            Operation::Promote { name, topics, accept_loss } => {
                response = Box::pin(promotion::promote(&*self.named(name)?, topics, *accept_loss)).await?;
                shown.push(name);
            }
            Operation::Delete { name, accept_loss } => {
                response = Box::pin(self.delete(name, *accept_loss)).await?
            }
        }
        for name in shown {
            let mut status = status::of(&*self.named(name)?).await?;
            let rows = if matches!(operation, Operation::List) { 0 } else { ROWS_MAX };
            status.topics.truncate(rows);
            status.group_statuses.truncate(rows);
            response.mirrors.push(status);
        }
        response.promoted_with_loss.truncate(ROWS_MAX);
        Ok(response)
    }

    async fn set_phase(&self, name: &str, phase: MirrorPhase) -> Result<()> {
        let manager = self.named(name)?;
        let _turn = manager.take_turn().await?;
        self.context.change(MirrorChange::SetPhase(manager.id, phase)).await
    }

    async fn delete(&self, name: &str, accept_loss: bool) -> Result<Response> {
        let manager = self.named(name)?;
        let mut response = Response::default();
        if accept_loss {
            response = Box::pin(promotion::promote(&manager, &[], true)).await?;
        } else if manager.mirror()?.phase != MirrorPhase::Paused {
            let looked = timeout(
                self.context.backend(),
                LAST_LOOK_TIMEOUT,
                Box::pin(manager.late_writes.run(&manager)),
            )
            .await;
            response.warnings = status::shortened(manager.late_writes.warnings());
            if !matches!(looked, Ok(Ok(()))) {
                let warning =
                    "failed to check the source for records after the promotion; it does not respond";
                response.warnings.push(warning.to_owned());
            }
        }
        self.context.change(MirrorChange::Delete(manager.id)).await.map(|()| response)
    }

    async fn create(&self, new: &NewMirror) -> Result<Response> {
        let (mut mirror, plan, acls) =
            Box::pin(plan::prepare(&self.context, new)).await.map_err(|error| refusal(error.message))?;
        if !new.dry_run {
            mirror.options.created = self.context.wall();
            // A topic must not be readable before its denials exist.
            acls::add(&self.context, &acls).await?;
            let id = mirror.id;
            self.context.change(MirrorChange::Create(mirror)).await?;
            security::claim_acls(&self.context, id, &acls).await?;
            let _ = timeout(
                self.context.backend(),
                FIRST_ROUND_TIMEOUT,
                Box::pin(self.named(&new.name)?.round()),
            )
            .await;
        }
        Ok(Response { plan: Some(plan), ..Response::default() })
    }
}
