//! The reports for a worker of an ordered queue that has left its group, but keeps the connection of its
//! heartbeats. Its client has exceeded `max.poll.interval.ms`, and its application still runs a fetch. The reports
//! replace its heartbeats, so that it keeps its locks after a broken connection or a change of the leader.
//! If it closes the connection at once, they say that it has exited.

use crate::context::RequestContext;
use flumen_engine::groups::{Departure, ShareHeartbeat, ShareMemberLiveness};
use flumen_engine::shares::HELD_MAX;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::NAME_BYTES_MAX;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// A worker that closes its client has disconnected by then.
const EXITS_WITHIN: Duration = Duration::from_secs(5);
/// An exit is reported this often, because the coordinator may be changing.
const EXIT_REPORTS: usize = 5;

/// The next report; `None` ends them.
type NextReport = Rc<Cell<Option<Departure>>>;

/// The member that has left over a connection. Its reports end when this is dropped or replaced, or when no
/// lock can last any longer.
#[derive(Default)]
pub(crate) struct DepartedMember(RefCell<Option<(NextReport, Mono)>>);

impl DepartedMember {
    /// Starts the reports after a heartbeat that leaves, and ends them after any other. They do not wait for the
    /// coordinator's response, because a client does not repeat a leave that has failed.
    pub(crate) fn on_heartbeat<B: IoBackend>(&self, context: &RequestContext<B>, heartbeat: &ShareHeartbeat) {
        self.forget();
        let is_ordered =
            || context.view().topic(&heartbeat.group).is_some_and(|own| own.settings.orders_by_key());
        // No share session accepts a longer id.
        if !heartbeat.is_leave() || heartbeat.member.len() > NAME_BYTES_MAX || !is_ordered() {
            return;
        }
        let report = ShareMemberLiveness {
            group: heartbeat.group.clone(),
            member: heartbeat.member.clone(),
            needs_ms: 0,
            departure: None,
        };
        let next = Rc::new(Cell::new(Some(Departure::Connected)));
        let left_at = context.server.backend().now();
        self.0.replace(Some((next.clone(), left_at)));
        let (backend, router) = (context.server.backend().clone(), context.router().clone());
        let peer = context.peer;
        drop(context.server.backend().spawn(async move {
            let mut log_at = Some(left_at.plus(EXITS_WITHIN));
            let mut exit_reports = 0;
            while let Some(departure) = next.get()
                && exit_reports < EXIT_REPORTS
                && backend.now().since(left_at) < HELD_MAX
            {
                exit_reports += usize::from(departure == Departure::Exited);
                // The node that sent its jobs may have restarted, and then only this one knows its address.
                if departure == Departure::Connected && log_at.take_if(|at| *at <= backend.now()).is_some() {
                    tracing::info!(
                        queue = ?report.group,
                        member = ?report.member,
                        %peer,
                        "a Kafka worker has left its group but is still connected, so it keeps any jobs that it holds"
                    );
                }
                let report = ShareMemberLiveness { departure: Some(departure), ..report.clone() };
                // After a failure, the next report reaches the new coordinator.
                let _ = router.call_coordinator(report).await;
                backend.sleep(INTERVAL).await;
            }
        }));
    }

    pub(crate) fn is_reporting(&self) -> bool {
        self.0.borrow().as_ref().is_some_and(|(next, _)| Rc::strong_count(next) > 1)
    }

    /// Notes the end of the connection. A later close by the client may only be that of an idle connection.
    pub(crate) fn on_disconnect(&self, is_by_client: bool, now: Mono) {
        if let Some((next, left_at)) = self.0.take() {
            next.set((is_by_client && now.since(left_at) < EXITS_WITHIN).then_some(Departure::Exited));
        }
    }

    fn forget(&self) {
        if let Some((next, _)) = self.0.take() {
            next.set(None);
        }
    }
}

impl Drop for DepartedMember {
    fn drop(&mut self) {
        self.forget();
    }
}
