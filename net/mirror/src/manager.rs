//! The controller's part in mirrors: a manager for each, and the operators' requests. A manager keeps nothing that the
//! next controller cannot find out again.

mod acls;
mod client;
mod offsets;
mod plan;
mod promotion;
mod settings;
mod status;
mod topics;

use crate::Context;
use crate::api::{MirrorStatus, NewMirror, Operation, ROWS_MAX, Response};
use client::SourceClient;
use flumen_engine::metadata::{Command, MetadataView, Mirror, MirrorChange, MirrorId, MirrorPhase, Topic};
use flumen_engine::{Controller, Feature};
use flumen_io::IoBackend;
use flumen_io::local::{Notify, Semaphore, SemaphorePermit, select2, timeout};
use flumen_model::{Code, Error, Result};
use offsets::OffsetSync;
use status::LagTrend;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use topics::TopicSync;

/// The pause between two rounds over the source's topics and groups, and between two statuses for the metrics.
const INTERVAL: Duration = Duration::from_secs(2);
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

    async fn change(&self, change: MirrorChange) -> Result<()> {
        Box::pin(self.controller()?.commit_and_wait(&Command::Mirror(Box::new(change)))).await.map(drop)
    }
}

/// The manager of one mirror.
struct Manager<B: IoBackend> {
    context: Rc<Context<B>>,
    id: MirrorId,
    client: SourceClient<B>,
    topics: TopicSync,
    offsets: OffsetSync,
    trend: LagTrend,
    /// Rounds and operators' changes exclude each other.
    turn: Semaphore,
    /// Cancels a round, which may be waiting for a dead source.
    interrupt: Notify,
}

impl<B: IoBackend> Manager<B> {
    fn mirror(&self) -> Result<Mirror> {
        self.context.view()?.mirror(self.id).cloned().ok_or_else(|| refusal("the mirror was deleted"))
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
        if self.mirror()?.phase == MirrorPhase::Running {
            self.topics.run(self, false).await?;
            self.offsets.run(self, &self.unpromoted()?, false).await?;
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
                    all.push(MirrorStatus { topics: Vec::new(), ..status });
                    self.context.node.statuses.store(Arc::new(all));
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
        let (view, mut all) = (self.context.view().unwrap_or_default(), self.all.borrow_mut());
        if all.extract_if(.., |id, _| view.mirror(*id).is_none()).count() > 0 {
            self.context.node.statuses.store(Arc::default());
        }
        for mirror in view.mirrors() {
            all.entry(mirror.id).or_insert_with(|| self.start(mirror));
        }
    }

    fn start(&self, mirror: &Mirror) -> Running<B> {
        let (topics, offsets, trend, interrupt, token): (_, _, _, _, Rc<()>) = Default::default();
        let (context, client) = (
            self.context.clone(),
            SourceClient::new(&self.context, &mirror.source, Some(&mirror.source_cluster)),
        );
        let manager = Rc::new(Manager {
            context,
            id: mirror.id,
            client,
            topics,
            offsets,
            trend,
            turn: Semaphore::new(1),
            interrupt,
        });
        let (running, alive) = (manager.clone(), Rc::downgrade(&token));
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
        let (view, mut response) = (self.context.view()?, Response::default());
        let mut shown = Vec::new();
        match &operation {
            Operation::List => shown.extend(view.mirrors().iter().map(|mirror| &mirror.name)),
            Operation::Status { name } => shown.push(name),
            Operation::Topic { name } => return Ok(Response::of_topic(&view, name)),
            Operation::Create(new) => return Box::pin(self.create(new)).await,
            Operation::Acls { name, dry_run } => {
                response.plan = Some(Box::pin(acls::copy(&*self.named(name)?, *dry_run)).await?)
            }
            Operation::Pause { name } => {
                self.set_phase(name, MirrorPhase::Paused).await?;
                shown.push(name);
            }
            Operation::Resume { name, accept_loss } => {
                self.set_phase(name, MirrorPhase::Running).await?;
                status::reports(&self.context, &self.named(name)?.unpromoted()?, *accept_loss).await?;
                shown.push(name);
            }
            Operation::Promote { name, topics, accept_loss } => {
                response.promoted_with_loss =
                    Box::pin(promotion::promote(&*self.named(name)?, topics, *accept_loss)).await?;
                shown.push(name);
            }
            Operation::Delete { name, accept_loss } => {
                let manager = self.named(name)?;
                if *accept_loss {
                    response.promoted_with_loss = Box::pin(promotion::promote(&manager, &[], true)).await?;
                }
                self.context.change(MirrorChange::Delete(manager.id)).await?;
            }
        }
        for name in shown {
            let mut status = status::of(&*self.named(name)?).await?;
            match &operation {
                Operation::List => status.topics.clear(),

                _ => status.topics.truncate(ROWS_MAX),
            }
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

    async fn create(&self, new: &NewMirror) -> Result<Response> {
        let (mirror, plan, acls) =
            Box::pin(plan::prepare(&self.context, new)).await.map_err(|error| refusal(error.message))?;
        if !new.dry_run {
            for feature in [Feature::Mirroring, Feature::Transactions] {
                self.context.controller()?.enable_feature(feature).await?;
            }
            // A topic must not be readable before its denials exist.
            acls::add(&self.context, &acls).await?;
            self.context.change(MirrorChange::Create(mirror)).await?;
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
