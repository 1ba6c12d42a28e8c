//! A follower that has lost entries which it had acknowledged. That happens if the last write before a crash
//! is corrupt, because it then looks torn. Raft would panic at the next heartbeat, and never send the entries
//! again.

use super::Driver;
use raft::eraftpb::{Message, MessageType};

/// The index in a rejection that reports such a loss.
const LOST_TAIL: u64 = 0;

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
