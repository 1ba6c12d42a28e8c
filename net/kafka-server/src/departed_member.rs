//! The reports for a worker of an ordered queue that has left its group, but keeps the connection of its
//! heartbeats. Its client has exceeded `max.poll.interval.ms`, and its application still runs a fetch. The reports
//! replace its heartbeats, so that it keeps its locks after a broken connection or a change of the leader.

use crate::context::RequestContext;
use flumen_engine::groups::{ShareHeartbeat, ShareMemberLiveness};
use flumen_engine::shares::HELD_MAX;
use flumen_io::IoBackend;
use flumen_model::node::limits::NAME_BYTES_MAX;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// A worker that closes its client has disconnected by then.
const LOGGED_AFTER: Duration = Duration::from_secs(5);

/// The member that has left over a connection. Its reports end when this is dropped or replaced, or when no
/// lock can last any longer.
#[derive(Default)]
pub(crate) struct DepartedMember(RefCell<Option<Rc<()>>>);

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
            is_connected: true,
        };
        let token = Rc::new(());
        let connection = Rc::downgrade(&token);
        self.0.replace(Some(token));
        let (backend, router) = (context.server.backend().clone(), context.router().clone());
        let peer = context.peer;
        drop(context.server.backend().spawn(async move {
            let until = backend.now().plus(HELD_MAX);
            let mut log_at = Some(backend.now().plus(LOGGED_AFTER));
            while connection.strong_count() > 0 && backend.now() < until {
                // The node that sent its jobs may have restarted, and then only this one knows its address.
                if log_at.take_if(|at| *at <= backend.now()).is_some() {
                    tracing::info!(
                        queue = ?report.group,
                        member = ?report.member,
                        %peer,
                        "a Kafka worker has left its group but is still connected, so it keeps any jobs that it holds"
                    );
                }
                // After a failure, the next report reaches the new coordinator.
                let _ = router.call_coordinator(report.clone()).await;
                backend.sleep(INTERVAL).await;
            }
        }));
    }

    pub(crate) fn is_reporting(&self) -> bool {
        self.0.borrow().as_ref().is_some_and(|token| Rc::weak_count(token) > 0)
    }

    pub(crate) fn forget(&self) {
        self.0.take();
    }
}
