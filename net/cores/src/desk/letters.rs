//! Dead letters: a queue's record that is given up goes to the topic `dlq.NAME`, with headers that say where it was and why. It
//! is gone from its queue once the letter is durable, and not before: a crash between the two writes it twice.

use super::Desk;
use crate::request::{Append, CreateTopic};
use crate::router::Router;
use bytes::{Bytes, BytesMut};
use flumen_engine::shares::Reason;
use flumen_engine::{Acks, Dead};
use flumen_io::{Host, Mono};
use flumen_model::batch::{BatchBuilder, Batches, Compression};
use flumen_model::node::limits::{BATCH_BYTES_HARD_MAX, ORDINARY_BATCH_BYTES_MAX};
use flumen_model::node::topic::DEAD_LETTERS_BEFORE;
use flumen_model::records::{self, Record};
use flumen_model::{Code, Error, GroupId, Offset, Result, UnixMillis};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// What cannot be written now is tried again after this long: until then it holds up the deletion of what lies behind it.
const AGAIN: Duration = Duration::from_secs(1);
/// How often it is looked whether this node knows the topic that was just made.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// How long it may take to hear of it.
const HEARD_WITHIN: Duration = Duration::from_secs(5);

impl<H: Host> Desk<H> {
    /// Writes the letters of this shard's partitions, one batch after the other, until the shard ends.
    pub(crate) async fn run_letters(self: Rc<Self>) {
        // One that cannot be written must not keep the others waiting.
        let mut put_off: BTreeMap<(GroupId, Offset), Mono> = BTreeMap::new();
        let host = self.shard.host();
        while let Some(dead) =
            self.shard.next_dead(|group, first| is_put_off(&put_off, group, first, host.now())).await
        {
            put_off.retain(|_, until| *until > host.now());
            if let Err(error) = self.write_letters(&dead).await {
                let offset = dead.range.start.0;
                tracing::warn!(queue = %dead.share, offset, %error, "a dead letter cannot be written yet");
                put_off.insert((dead.partition.group(), dead.range.start), host.now().plus(AGAIN));
            }
        }
    }

    async fn write_letters(&self, dead: &Dead<H>) -> Result<()> {
        let router = self.router()?;
        let runs = self.shard.read(&dead.partition, dead.range.start, 1).await?;
        let gone = || Error::new(Code::ReadFailed, "the record is not there any more");
        let batch = runs.first().and_then(|run| Batches::new(run).next()).ok_or_else(gone)?;
        let mut scratch = Vec::new();
        let records = records::open(&batch, &mut scratch, BATCH_BYTES_HARD_MAX)?;
        let group = self.letters_of(&router, &dead.share).await?;
        let end = dead.range.end.min(batch.next_offset());
        let (mut written_to, mut failed) = (dead.range.start, None);
        for record in records {
            let record = record?;
            if record.offset >= end {
                break;
            }
            if record.offset >= dead.range.start {
                let sent = match letter(dead, &record) {
                    Ok(letter) => self.send_letter(&router, group, letter).await,
                    Err(error) => Err(error),
                };
                if let Err(error) = sent {
                    failed = Some(error);
                    break;
                }
                written_to = record.offset.plus(1);
            }
        }
        // What is written is not written again, and no letter is owed for offsets that a repair has left without records.
        let written_to = if failed.is_none() { end } else { written_to };
        if written_to > dead.range.start {
            self.shard.bury(dead, written_to).await?;
        }
        failed.map_or(Ok(()), Err)
    }

    async fn send_letter(&self, router: &Rc<Router<H>>, group: GroupId, batch: Bytes) -> Result<()> {
        let nobody = || Error::new(Code::NotReady, "the topic of dead letters has no leader now");
        let (node, shard) = router.place_of(&self.shard.view(), group).ok_or_else(nobody)?;
        let batches = vec![(group, BytesMut::from(&batch[..]))];
        let done = router.ask_at(node, shard, Append { batches, acks: Acks::Quorum }).await?;
        done.results.into_iter().collect::<Result<Vec<_>>>().map(|_| ())
    }

    /// The partition for a queue's dead letters; made when it is not there.
    async fn letters_of(&self, router: &Rc<Router<H>>, queue: &str) -> Result<GroupId> {
        let name = format!("{DEAD_LETTERS_BEFORE}{queue}");
        let known = || self.shard.view().topic(&name).map(|topic| topic.partitions[0].group);
        if let Some(group) = known() {
            return Ok(group);
        }
        // They are there for people, who come when they come.
        let largest = ORDINARY_BATCH_BYTES_MAX.to_string();
        let settings = [("retention.ms", "-1"), ("max.message.bytes", &largest)];
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
        let create =
            CreateTopic { name: name.clone(), partitions: 1, replicas: -1, settings, rehearse: false };
        match router.ask_controller(create).await {
            Err(error) if error.code != Code::TopicExists => return Err(error),
            _ => {}
        }
        let host = self.shard.host();
        let until = host.now().plus(HEARD_WITHIN);
        loop {
            match known() {
                Some(group) => return Ok(group),
                None if host.now() < until => host.sleep(LOOK_EVERY).await,
                None => {
                    let message = format!("this node has not heard of the topic {name} yet");
                    return Err(Error::new(Code::NotReady, message));
                }
            }
        }
    }
}

fn is_put_off(put_off: &BTreeMap<(GroupId, Offset), Mono>, group: GroupId, first: Offset, now: Mono) -> bool {
    put_off.get(&(group, first)).is_some_and(|until| *until > now)
}

/// The record as it was, behind headers in Kafka's words.
fn letter<H: Host>(dead: &Dead<H>, record: &Record<'_>) -> Result<Bytes> {
    let message = match dead.reason {
        Reason::Rejected => "a worker has rejected it",
        Reason::UsedUp => "it was delivered as often as the queue allows",
    };
    let partition = dead.partition.number().to_string();
    let (offset, deliveries) = (record.offset.to_string(), dead.deliveries.to_string());
    let said = [
        ("__dlq.errors.topic", &*dead.share),
        ("__dlq.errors.partition", &partition),
        ("__dlq.errors.offset", &offset),
        ("__dlq.errors.group", &dead.share),
        ("__dlq.errors.delivery.count", &deliveries),
        ("__dlq.errors.message", message),
    ];
    let mut headers: Vec<(&[u8], Option<&[u8]>)> =
        record.headers.map(|header| (header.key, header.value)).collect();
    headers.extend(said.iter().map(|(key, value)| (key.as_bytes(), Some(value.as_bytes()))));
    let mut builder = BatchBuilder::new(BATCH_BYTES_HARD_MAX, Compression::None)?;
    let time = UnixMillis(record.timestamp.0.max(0));
    builder.append(time, record.key, record.value, &headers)?;
    Ok(builder.finish())
}
