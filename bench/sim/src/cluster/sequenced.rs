//! A topic of one partition that allows memory acks, beside the main topic. Two native producers write to it,
//! plainly or at expected offsets. At the end, its log must agree with every result that they received.

mod scenarios;

pub(super) use scenarios::SCENARIOS;

use super::context::ClusterContext;
use super::producer::Progress;
use super::{RECOVERY_TIMEOUT, extra_topic};
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use crate::transport::Driver;
use flumen_client::core::producer::{Done, ProducerEngine, RecordRef};
use flumen_client::core::subscriber::{Read, SubscriberEngine};
use flumen_client::{ProducerSettings, Settings, SubscriberSettings};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, PartitionNumber, UnixMillis};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

pub(super) const TOPIC: &str = "ticks";
const PARTITION: PartitionNumber = PartitionNumber(0);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How the topic's producers append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// Without a condition.
    Plain,
    /// At the offset where each believes the partition to end.
    Conditional,
}

/// One send. Its index is its tag, and the start of its records' values.
#[derive(Debug)]
struct Append {
    count: u64,
    expected: Option<Offset>,
    /// The append that it was sent behind, without waiting for that one's result.
    behind: Option<usize>,
    result: Option<Result<Option<Offset>, Error>>,
}

pub(super) struct SequencedTopic {
    context: Rc<ClusterContext>,
    writers: Writers,
    appends: RefCell<Vec<Append>>,
    /// The append of each offset, as a subscriber has read it.
    log: RefCell<Vec<usize>>,
    pub(super) progress: [Rc<Progress>; 2],
}

impl SequencedTopic {
    /// Creates the topic and starts its producers, if the plan has one.
    pub(super) async fn begin(context: &Rc<ClusterContext>) -> Option<Rc<SequencedTopic>> {
        let writers = context.plan.sequenced?;
        let durability = if context.plan.nodes == 1 { "quorum-memory" } else { "replicated-memory" };
        extra_topic::create(
            context,
            TOPIC,
            1,
            vec![("durability", durability.to_owned()), ("retention.ms", "-1".to_owned())],
        )
        .await?;
        let topic = Rc::new(SequencedTopic {
            context: context.clone(),
            writers,
            appends: RefCell::default(),
            log: RefCell::default(),
            progress: Default::default(),
        });
        (0..topic.progress.len()).for_each(|writer| drop(context.backend.spawn(topic.clone().write(writer))));
        Some(topic)
    }

    async fn write(self: Rc<Self>, writer: usize) {
        let context = &self.context;
        let progress = &self.progress[writer];
        let mut rng = rng::stream(context.plan.seed, 0xb039 + writer as u64);
        // The first writer outlasts all faults, and so must learn every outcome.
        let delivery_timeout = Duration::from_secs([600, 2][writer]);
        let engine = ProducerEngine::new(
            Settings { delivery_timeout, ..context.client_settings() },
            ProducerSettings::default(),
        );
        let producer = context.drive(engine.expect("the settings are valid"));
        let mut end = Offset(0);
        while !context.is_over() {
            let mut pending = self.send_chain(&producer, end, &mut rng).await;
            while pending > 0 {
                let Some(Done::Record { tag, result }) = producer.act(|engine, _| engine.next_done()) else {
                    producer.wait_for_change(POLL_INTERVAL).await;
                    continue;
                };
                pending -= 1;
                let append = &mut self.appends.borrow_mut()[tag as usize];
                match append.result.insert(result.map(|stored| stored.offset)) {
                    Ok(offset) => {
                        end = end.max(offset.unwrap_or_default().plus(append.count));
                        progress.acked_at.set(context.backend.now().0);
                    }
                    Err(error) if error.code == Code::Timeout && writer == 0 => {
                        context.report(
                            Invariant::OneWinnerPerOffset,
                            format!("append {tag} has no known outcome: {error}"),
                        );
                    }
                    Err(error) => {
                        end = end.max(error.end_offset().unwrap_or_default());
                        progress.refusal.replace(error.to_string());
                    }
                }
            }
            producer.act(|engine, _| engine.resume(TOPIC, PARTITION));
            context.backend.sleep(Duration::from_millis(rng.skewed(1, 100))).await;
        }
        producer.stop();
        progress.is_settled.set(true);
    }

    /// Sends several appends without looking at their results, and returns how many.
    async fn send_chain(
        &self,
        producer: &Rc<Driver<ProducerEngine>>,
        mut next: Offset,
        rng: &mut Rng,
    ) -> u64 {
        let length = rng.between(1, 6);
        let mut behind = None;
        for _ in 0..length {
            let tag = self.appends.borrow().len();
            let expected = (self.writers == Writers::Conditional).then_some(next);
            let count = expected.map_or(1, |_| rng.between(1, 2));
            // A large batch bypasses the journal.
            let value = format!("{tag}{}", " ".repeat(if rng.one_in(200) { 200_000 } else { 100 }));
            let timestamp = UnixMillis(self.context.backend.wall_ms());
            let record = RecordRef {
                topic: TOPIC,
                partition: Some(PARTITION),
                timestamp,
                key: None,
                value: Some(value.as_bytes()),
                headers: &[],
            };
            self.appends.borrow_mut().push(Append {
                count,
                expected,
                behind: behind.replace(tag),
                result: None,
            });
            producer.act(|engine, now| match expected {
                Some(expected) => engine
                    .send_at(&vec![record; count as usize], expected, tag as u64, now)
                    .expect("the append is valid"),
                None => engine.send(&record, tag as u64, now),
            });
            next = next.plus(count);
            self.context.backend.sleep(Duration::from_micros(rng.skewed(1, 30_000))).await;
        }
        length
    }

    /// Reads up to the highest offset that any result has named, and on until the partition is quiet.
    async fn read_all(&self) {
        let named = |append: &Append| {
            append.result.as_ref()?.as_ref().map_or_else(Error::end_offset, |offset| Some((*offset)?.plus(1)))
        };
        let context = &self.context;
        let end = self.appends.borrow().iter().filter_map(named).max().unwrap_or_default();
        let engine = SubscriberEngine::new(context.client_settings(), SubscriberSettings::default());
        let subscriber = context.drive(engine.expect("the settings are valid"));
        subscriber.act(|engine, _| engine.add_topic(TOPIC));
        context
            .until(RECOVERY_TIMEOUT, || {
                let mut log = self.log.borrow_mut();
                let mut is_quiet = true;
                while let Some(Read::Record(record)) = subscriber.act(SubscriberEngine::next_read) {
                    log.push(
                        String::from_utf8_lossy(&record.value.unwrap_or_default())
                            .trim()
                            .parse()
                            .expect("a value is a tag"),
                    );
                    is_quiet = false;
                }
                is_quiet && log.len() as u64 >= end.0
            })
            .await;
        subscriber.stop();
    }

    /// Runs the final checks.
    pub(super) async fn finish(&self) {
        self.read_all().await;
        let mut stored: BTreeMap<usize, Vec<u64>> = BTreeMap::new();
        (0..).zip(self.log.take()).for_each(|(offset, tag)| stored.entry(tag).or_default().push(offset));
        for (tag, append) in self.appends.borrow().iter().enumerate() {
            let offsets = stored.get(&tag).map_or(&[][..], Vec::as_slice);
            let is_at = |first: Offset| offsets.iter().copied().eq(first.0..first.0 + append.count);
            let skips_a_failure = append.behind.is_some_and(|earlier| !stored.contains_key(&earlier));
            let outcome = append.result.as_ref().map(|result| result.as_ref().map_err(|error| error.code));
            let violated = match (outcome, append.expected) {
                (Some(Ok(offset)), _) if offsets.is_empty() || !offset.is_none_or(is_at) => {
                    Some(Invariant::AckedRecordsPresent)
                }
                _ if offsets.is_empty() => None,
                (Some(Err(code)), Some(_)) if code != Code::Timeout => Some(Invariant::OneWinnerPerOffset),
                (_, Some(expected)) => {
                    (skips_a_failure || !is_at(expected)).then_some(Invariant::OneWinnerPerOffset)
                }
                (_, None) => (offsets.len() > 1).then_some(Invariant::NoDuplicates),
            };
            if let Some(invariant) = violated {
                return self
                    .context
                    .report(invariant, format!("{TOPIC}: append {tag} is at {offsets:?}: {append:?}"));
            }
            let name = outcome.and_then(Result::err).map_or("acked".to_owned(), |code| format!("{code:?}"));
            self.context.count(&format!("sequenced: {name}"), 1);
        }
    }
}
