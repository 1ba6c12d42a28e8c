//! One simulated replica: a driver that may be down, its disk, and its state machine's progress.

use super::DrainMode;
use super::disk::{Disk, Group};
use super::notes::{Kind, Recorder};
use super::oracle::Oracle;
use bytes::{Bytes, BytesMut};
use flumen_replication::{
    Conf, Config, Driver, Entry, EntryKind, Fetch, Index, Message, ProposeError, Ready, ReplicaId, Term,
};
use std::collections::VecDeque;

/// What a replica shares with the others of its simulation.
pub(crate) struct Environment<'a> {
    pub(crate) wire: &'a mut Vec<Message>,
    pub(crate) oracle: &'a mut Oracle,
    pub(crate) notes: &'a mut Recorder,
    pub(crate) drain_mode: DrainMode,
}

/// The behavior of a replica's caller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Behavior {
    /// It applies committed entries late.
    pub(crate) applies_late: bool,
    /// Its reads take time.
    pub(crate) reads_late: bool,
    /// It has the same election rank as the others.
    pub(crate) rivals: bool,
    /// Its snapshots use the applied index instead of the log start.
    pub(crate) offers_newest: bool,
}

pub(crate) struct Replica {
    pub(crate) driver: Option<Driver>,
    pub(crate) disk: Disk,
    pub(crate) behavior: Behavior,
    config: Config,
    pub(crate) boots: u64,
    /// The term in which it was seen to lead, and how far it knew the log to be committed then.
    pub(crate) led: Option<(Term, Index)>,
    /// How far its commit index was checked.
    pub(crate) checked: Index,
    /// The last entry that was handed out, or that a snapshot covers.
    handed: Index,
    /// Handed out, and not applied yet by a late state machine.
    due: Option<Index>,
    /// The last entry that is written or queued.
    written: Index,
    /// Fetch results that the driver has not received yet.
    answers: VecDeque<(Fetch, Vec<Entry>)>,
}

impl Replica {
    pub(crate) fn boot(
        config: Config,
        behavior: Behavior,
        disk: Disk,
        env: &mut Environment<'_>,
        now: u64,
    ) -> Replica {
        let mut replica = Replica {
            driver: None,
            disk,
            behavior,
            config,
            boots: 0,
            led: None,
            checked: Index(0),
            handed: Index(0),
            due: None,
            written: Index(0),
            answers: VecDeque::new(),
        };
        replica.restart(env, now);
        replica
    }

    /// Recovers from what is durable.
    pub(crate) fn restart(&mut self, env: &mut Environment<'_>, now: u64) {
        assert!(self.driver.is_none() && self.disk.queue.is_empty());
        let restored = self.disk.durable.restored();
        self.note_boot(env);
        self.disk.durable.entries.iter().for_each(|entry| env.oracle.seen(entry));
        self.handed = restored.applied;
        self.written = restored.last.0;
        let mut driver = Driver::new(self.config.clone(), restored);
        if driver.is_sole_voter() {
            driver.campaign(now);
        }
        self.boots += 1;
        self.led = None;
        self.checked = Index(0);
        self.driver = Some(driver);
    }

    fn note_boot(&self, env: &mut Environment<'_>) {
        let durable = &self.disk.durable;
        let applied = durable.applied;
        let commit = durable.hard_state.commit;
        let newest = durable.confs.iter().rev().find(|(at, _)| *at <= applied);
        let conf = newest.map_or(&durable.start.conf, |(_, conf)| conf);
        let kinds = [
            (Kind::Booted, true),
            (Kind::BootedJoint, conf.is_joint()),
            (Kind::BootedReplaying, commit > applied),
            (Kind::BootedReplayingConf, commit > applied && env.oracle.has_conf(applied, commit)),
            (Kind::BootedTail, durable.last().0 > commit),
            (Kind::BootedCut, durable.start.index > super::BOOTSTRAP.0),
            (Kind::RecordsAbove, durable.confs.last().is_some_and(|(at, _)| *at > applied)),
        ];
        kinds.into_iter().filter(|(_, met)| *met).for_each(|(kind, _)| env.notes.count(kind));
        env.notes.tell(|| {
            format!(
                "    finds term {} vote {} log {}..{} commit {commit} applied {applied}",
                durable.hard_state.term,
                durable.hard_state.vote,
                durable.start.index,
                durable.last().0,
            )
        });
    }

    /// Power fails; the first `kept` queued groups had reached the disk.
    pub(crate) fn crash(&mut self, kept: usize) {
        self.driver = None;
        self.due = None;
        self.answers.clear();
        self.disk.crash(kept);
    }

    pub(crate) fn propose(
        &mut self,
        kind: EntryKind,
        data: Bytes,
        oracle: &mut Oracle,
    ) -> Result<Index, ProposeError> {
        let Some(driver) = self.driver.as_mut() else { return Err(ProposeError::NotLeader { leader: None }) };
        let index = driver.propose(kind, data.clone())?;
        oracle.proposed(index, driver, self.boots, data);
        Ok(index)
    }

    /// Takes what the driver has ready.
    pub(crate) fn drain(&mut self, env: &mut Environment<'_>) {
        match env.drain_mode {
            DrainMode::Nothing => return,
            DrainMode::Committed => {}
            DrainMode::All => self.take_readys(env),
        }
        self.take_committed(env);
        self.take_fetches(env);
    }

    fn take_readys(&mut self, env: &mut Environment<'_>) {
        while let Some(ready) = self.driver.as_mut().and_then(Driver::take_ready) {
            self.take_ready(ready, env);
        }
    }

    fn take_ready(&mut self, ready: Ready, env: &mut Environment<'_>) {
        let id = self.config.id;
        let Ready { number, write, send } = ready;
        env.notes.tell(|| format!("    {id}: {}", describe_ready(&write, &send)));
        env.notes.fold((id, write.entries.last().map(|e| (e.index, e.term)), send.len()));
        if let Some(point) = &write.point {
            env.oracle.installed(point);
            let fresh = self.disk.durable.start.index == Index(0);
            env.notes.count(if fresh { Kind::SnapshotInstalled } else { Kind::SnapshotReplaced });
            env.notes.crash_hint = Some(id);
            assert!(point.index > self.handed, "a snapshot takes back what was handed out");
            self.handed = point.index;
            self.written = point.index;
            self.due = None;
        }
        if let Some(first) = write.entries.first() {
            if first.index <= self.written {
                let durable = first.index <= self.disk.durable.last().0;
                env.notes.count(if durable { Kind::ConflictDurable } else { Kind::ConflictQueued });
                env.notes.crash_hint = Some(id);
                env.notes.is_keen = true;
            }
            assert!(first.index > self.handed, "what was handed out is never replaced");
            self.written = write.entries.last().expect("not empty").index;
        }
        if !write.is_empty() {
            if !write.must_sync {
                env.notes.count(Kind::CommitAlone);
            } else if !self.disk.queue.is_empty() {
                env.notes.count(Kind::ReadysTogether);
            }
            let risen = write.hard_state.filter(|state| state.term > self.disk.durable.hard_state.term);
            if let Some(state) = risen {
                env.notes.crash_hint = Some(id);
                env.notes.stands = (state.vote == id).then_some(id).or(env.notes.stands);
                let rivals = state.vote == id && env.oracle.stands(id, state.term);
                env.notes.count_times(Kind::Rivals, rivals.into());
            }
            self.disk.queue.push_back(Group::Write(number, write));
        }
        send.into_iter().for_each(|message| self.send(message, env));
    }

    fn send(&self, message: Message, env: &mut Environment<'_>) {
        let durable = &self.disk.durable;
        if let Some(term) = message.durable_term() {
            assert!(
                term <= durable.hard_state.term,
                "a message carries a term that is not durable: {message:?}"
            );
        }
        if message.vote_term() == Some(durable.hard_state.term) {
            env.notes.count(Kind::Voted);
            assert_eq!(durable.hard_state.vote, message.to(), "a vote that is not durable: {message:?}");
        }
        if message.is_snapshot() {
            env.notes.count(Kind::SnapshotSent);
            let joint = self.driver.as_ref().is_some_and(|driver| driver.start().conf.is_joint());
            env.notes.count_times(Kind::SnapshotSentJoint, joint.into());
        }
        let mut last = Index(0);
        for entry in message.entries() {
            env.oracle.seen(&entry);
            last = entry.index;
        }
        env.notes.count_times(Kind::SentEarly, (last > durable.last().0).into());
        let message = self.with_later_point(message);
        let few =
            message.entries().count() <= 1 || message.payload_bytes() as u64 <= self.config.message_bytes_max;
        assert!(few, "a message with {} bytes of entries: {message:?}", message.payload_bytes());
        env.wire.push(over_the_wire(&message));
    }

    /// Replaces the point of every other snapshot, if that behavior is enabled.
    fn with_later_point(&self, message: Message) -> Message {
        let driver = self.driver.as_ref().filter(|_| self.behavior.offers_newest && message.is_snapshot());
        let applied = driver.map(Driver::applied_index).filter(|index| index.0.is_multiple_of(2));
        match applied.and_then(|index| driver?.point_at(index)) {
            Some(point) => message.with_point(&point),
            None => message,
        }
    }

    fn take_committed(&mut self, env: &mut Environment<'_>) {
        let Some(driver) = self.driver.as_mut() else { return };
        let mut committed = Vec::new();
        driver.take_committed(&mut committed);
        let Some(last) = committed.last().map(|entry| entry.index) else { return };
        for entry in &committed {
            assert_eq!(entry.index, self.handed.next(), "entries are handed out in order, each once");
            assert!(
                self.disk.durable.has(entry.index, entry.term),
                "an entry is handed out that is not durable here: {entry:?}"
            );
            self.handed = entry.index;
            env.oracle.committed(entry, driver.term());
            if entry.kind == EntryKind::Conf && env.oracle.applied_conf(entry.index, driver) {
                note_change(entry.index, driver, env);
            }
        }
        let id = self.config.id;
        env.notes.tell(|| format!("    {id}: applies up to {last}"));
        if self.behavior.applies_late {
            env.notes.count(Kind::MachineLags);
            self.due = Some(last);
        } else {
            driver.applied(last);
        }
    }

    /// Lets a late state machine apply what it was handed.
    pub(crate) fn apply(&mut self) {
        if let (Some(driver), Some(last)) = (self.driver.as_mut(), self.due.take()) {
            driver.applied(last);
        }
    }

    fn take_fetches(&mut self, env: &mut Environment<'_>) {
        let Some(driver) = self.driver.as_mut() else { return };
        for fetch in driver.take_fetches() {
            let entries = self.disk.durable.read(fetch.first, fetch.last);
            env.notes.count(Kind::FetchAsked);
            if self.behavior.reads_late {
                self.answers.push_back((fetch, entries));
            } else {
                driver.fetched(fetch, entries);
            }
        }
    }

    /// Completes a read, with what was on the disk when it was requested.
    pub(crate) fn answer(&mut self, notes: &mut Recorder) {
        if let (Some(driver), Some((fetch, entries))) = (self.driver.as_mut(), self.answers.pop_front()) {
            notes.count(Kind::FetchLate);
            driver.fetched(fetch, entries);
        }
    }

    /// Makes up to `groups` queued journal groups durable. The driver is notified of each, or only of the
    /// last one.
    pub(crate) fn sync(&mut self, groups: usize, together: bool, env: &mut Environment<'_>) {
        let mut newest = None;
        for _ in 0..groups {
            let ballot = (self.disk.durable.hard_state.term, self.disk.durable.hard_state.vote);
            let Some(group) = self.disk.sync_one() else { break };
            let driver = self.driver.as_mut().expect("a disk works while its replica is up");
            match group {
                Group::Write(number, write) => {
                    write.entries.iter().for_each(|entry| env.oracle.seen(entry));
                    if write.hard_state.is_some_and(|state| (state.term, state.vote) != ballot) {
                        env.notes.crash_hint = Some(self.config.id);
                    }
                    if together {
                        newest = Some(number);
                    } else {
                        driver.persisted(number);
                    }
                }
                Group::Start(point) => {
                    if let Some(number) = newest.take() {
                        driver.persisted(number);
                    }
                    driver.compact(point);
                    env.notes.count(Kind::HeadCut);
                }
                Group::Applied(..) => env.notes.count(Kind::MarkWritten),
                Group::Confs(..) => {}
            }
        }
        if let (Some(number), Some(driver)) = (newest, self.driver.as_mut()) {
            driver.persisted(number);
        }
    }

    /// Queues an applied mark, and a compaction `behind` entries before it. The configuration records precede
    /// the mark, including newer ones.
    pub(crate) fn checkpoint(&mut self, behind: Option<u64>) {
        let Some(driver) = self.driver.as_ref().filter(|_| !self.disk.is_installing()) else { return };
        let applied = driver.applied_index();
        self.disk.queue.push_back(Group::Confs(driver.confs().to_vec()));
        self.disk.queue.push_back(Group::Applied(applied));
        let cut = behind.map(|behind| Index(applied.0.saturating_sub(behind)));
        if let Some(point) =
            cut.filter(|cut| *cut > driver.start().index).and_then(|cut| driver.point_at(cut))
        {
            self.disk.queue.push_back(Group::Start(point));
        }
    }

    pub(crate) fn id(&self) -> ReplicaId {
        self.config.id
    }
}

/// Checks that a message round-trips through the codec without leftover bytes.
fn over_the_wire(message: &Message) -> Message {
    let mut heads = BytesMut::new();
    message.encode(&mut heads);
    let mut payloads = Bytes::from(message.payloads().map(|data| &data[..]).collect::<Vec<_>>().concat());
    let mut heads = &heads[..];
    let decoded = Message::decode(&mut heads, &mut payloads).expect("a driver sends valid messages");
    assert!(
        &decoded == message && heads.is_empty() && payloads.is_empty(),
        "{message:?} came as {decoded:?}"
    );
    decoded
}

fn note_change(index: Index, driver: &Driver, env: &mut Environment<'_>) {
    let confs = driver.confs();
    let Some(at) = confs.iter().position(|(known, _)| *known == index) else {
        return; // The change was rejected, on every replica alike.
    };
    let before: &Conf = at.checked_sub(1).map_or(&driver.start().conf, |before| &confs[before].1);
    env.notes.changed(before, &confs[at].1);
    env.notes.crash_hint = Some(driver.id());
    env.notes.tell(|| format!("    the configuration at {index} is {}", members(&confs[at].1)));
}

/// Formats a configuration.
pub(crate) fn members(conf: &Conf) -> String {
    let list = |ids: &[ReplicaId]| ids.iter().map(ReplicaId::to_string).collect::<Vec<_>>().join(" ");
    let mut words = format!("voters {}", list(&conf.voters));
    for (name, ids) in [
        ("learners", &conf.learners),
        ("outgoing", &conf.voters_outgoing),
        ("to be learners", &conf.learners_next),
    ] {
        if !ids.is_empty() {
            words += &format!(", {name} {}", list(ids));
        }
    }
    words + if conf.auto_leave { ", leaves by itself" } else { "" }
}

fn describe_ready(write: &flumen_replication::Write, send: &[Message]) -> String {
    let mut words = Vec::new();
    if let Some(point) = &write.point {
        words.push(format!("snapshot {}.{} ({})", point.term, point.index, members(&point.conf)));
    }
    if let Some(state) = write.hard_state {
        words.push(format!("term {} vote {} commit {}", state.term, state.vote, state.commit));
    }
    if let (Some(first), Some(last)) = (write.entries.first(), write.entries.last()) {
        words.push(format!("entries {}.{}..{}.{}", first.term, first.index, last.term, last.index));
    }
    let mut sentence = if words.is_empty() { String::new() } else { format!("writes {}", words.join(", ")) };
    for message in send {
        let comma = if sentence.is_empty() { "" } else { "; " };
        sentence += &format!("{comma}sends {message:?}");
    }
    sentence
}
