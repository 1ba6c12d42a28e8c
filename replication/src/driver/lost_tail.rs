//! A follower that has lost entries which it had acknowledged. That happens if the last write before a crash
//! is corrupt, because it then looks torn. Raft would panic at the next heartbeat, and never send the entries
//! again.

use super::Driver;
use crate::ids::Term;
use raft::eraftpb::{Message, MessageType};

/// The index in a rejection that reports such a loss. Earlier releases ignore it as stale.
const LOST_TAIL: u64 = 0;

impl Driver {
    /// Whether a leader has another entry where this replica has a committed one. A voter that had lost its
    /// tail has then elected it, and Raft would acknowledge its entries without storing them.
    pub fn conflicts_with_committed(&self, crate::Message(m): &crate::Message) -> bool {
        let log = &self.raw.raft.raft_log;
        let covered = m.entries.iter().take_while(|entry| entry.index <= log.committed);
        let term = covered.last().map_or(m.log_term, |entry| entry.term);
        // A larger step is a forced recovery, whose loss an operator has accepted.
        let is_later_than = |own: u64| own > 0 && (own + 1..own + u64::from(Term::LOSS_STEP)).contains(&term);
        m.msg_type == MessageType::MsgAppend
            && m.to == self.config.id.0
            && m.index <= log.committed
            && log.term(log.committed).is_ok_and(is_later_than)
    }
}

/// Returns whether the message concerned a lost tail, and must not reach Raft.
pub(super) fn handle(driver: &mut Driver, m: &Message) -> bool {
    match m.msg_type {
        MessageType::MsgHeartbeat if m.commit > driver.last_index().0 => report(driver, m),
        MessageType::MsgAppendResponse if m.reject && m.index == LOST_TAIL => resend(driver, m),
        _ => return false,
    }
    true
}

#[cold]
fn report(driver: &mut Driver, heartbeat: &Message) {
    let report = Message {
        msg_type: MessageType::MsgAppendResponse,
        from: heartbeat.to,
        to: heartbeat.from,
        term: driver.raw.raft.term,
        reject: true,
        index: LOST_TAIL,
        commit: driver.commit().0,
        ..Message::default()
    };
    driver.raw.raft.msgs.extend((report.term == heartbeat.term).then_some(report));
}

#[cold]
fn resend(driver: &mut Driver, report: &Message) {
    if driver.is_leader()
        && report.term == driver.raw.raft.term
        && let Some(progress) = driver.raw.raft.mut_prs().get_mut(report.from)
    {
        progress.matched = progress.matched.min(report.commit);
        progress.become_probe();
        driver.quiesce = None;
    }
}
