//! What is asked of a shard beside appends and fetches: each is done by the shard, one partition after the other.

use super::ShardService;
use crate::request::{
    AlterTopic, ChangeMetadata, CreateTopic, DeleteRecords, DeleteTopic, Describe, Described, DiskBytes,
    EpochEnds, EpochsAt, GroupImage, GrowTopic, HandOver, LeaderEpochs, MetadataVersion, MissingRecords,
    NewProducer, OffsetsByTime, Producers,
};
use bytes::Bytes;
use flumen_engine::metadata::Command;
use flumen_engine::producers::ProducerState;
use flumen_engine::{Records, groups};
use flumen_io::IoBackend;
use flumen_model::{Offset, ProducerId, Result, UnixMillis};
use std::rc::Rc;

/// Other tasks run after this many questions of one request.
const YIELD_EVERY: usize = 256;

impl<B: IoBackend> ShardService<B> {
    /// The answers of questions, one by one. That one is refused harms no other.
    async fn each<Q, A>(
        &self,
        questions: Vec<Q>,
        answer: impl AsyncFn(Q) -> Result<A>,
    ) -> Result<Vec<Result<A>>> {
        let mut answers = Vec::with_capacity(questions.len());
        for question in questions {
            answers.push(answer(question).await);
            if answers.len() % YIELD_EVERY == 0 {
                self.shard.backend().yield_now().await;
            }
        }
        Ok(answers)
    }

    pub(crate) async fn offsets_by_time(
        self: Rc<Self>,
        ask: OffsetsByTime,
    ) -> Result<Vec<Result<(Option<Offset>, UnixMillis)>>> {
        self.each(ask.0, async |(raft_group, leader_epoch, time)| {
            let partition = self.partition(raft_group, leader_epoch)?;
            let found = self.shard.offset_for_time(&partition, time).await?;
            Ok((found.offset, found.timestamp))
        })
        .await
    }

    pub(crate) async fn epochs_at(self: Rc<Self>, ask: EpochsAt) -> Result<Vec<Result<Option<u32>>>> {
        self.each(ask.0, async |(raft_group, offset)| {
            self.shard.epoch_at(&self.partition(raft_group, None)?, offset).await
        })
        .await
    }

    pub(crate) async fn epoch_ends(
        self: Rc<Self>,
        ask: EpochEnds,
    ) -> Result<Vec<Result<Option<(u32, Offset)>>>> {
        self.each(ask.0, async |(raft_group, leader_epoch, epoch)| {
            let partition = self.partition(raft_group, leader_epoch)?;
            self.shard.epoch_end(&partition, epoch).await
        })
        .await
    }

    pub(crate) async fn delete_records(self: Rc<Self>, ask: DeleteRecords) -> Result<Vec<Result<Offset>>> {
        self.each(ask.0, async |(raft_group, before)| {
            let readable = self.shard.partition(raft_group)?.high_watermark();
            self.shard.trim(raft_group, before.unwrap_or(readable)).await
        })
        .await
    }

    pub(crate) async fn leader_epochs(self: Rc<Self>, ask: LeaderEpochs) -> Result<Vec<Result<u32>>> {
        let epoch = |raft_group| Ok(self.shard.partition(raft_group)?.leader_epoch().0);
        Ok(ask.0.into_iter().map(epoch).collect())
    }

    pub(crate) async fn disk_bytes(self: Rc<Self>, ask: DiskBytes) -> Result<Vec<Result<u64>>> {
        Ok(ask.0.into_iter().map(|raft_group| Ok(self.shard.partition(raft_group)?.bytes())).collect())
    }

    pub(crate) async fn producers(self: Rc<Self>, ask: Producers) -> Result<Vec<Result<Vec<ProducerState>>>> {
        let producers = |raft_group| {
            let partition = self.shard.partition(raft_group)?;
            // A follower's may be older.
            partition.readable_end().map(|_| partition.producers())
        };
        Ok(ask.0.into_iter().map(producers).collect())
    }

    pub(crate) async fn describe(self: Rc<Self>, ask: Describe) -> Result<Vec<Result<Described>>> {
        let is_full = self.shard.log().is_full();
        let describe = |raft_group| {
            let partition = self.shard.partition(raft_group)?;
            Ok(Described {
                log_start: partition.log_start(),
                high_watermark: partition.readable_end()?,
                log_end: partition.log_end(),
                bytes: partition.bytes(),
                leader_epoch: partition.leader_epoch().0,
                is_full,
                corrupt_from: partition.corruption().map(|corrupt| corrupt.from),
            })
        };
        Ok(ask.0.into_iter().map(describe).collect())
    }

    pub(crate) async fn group_image(self: Rc<Self>, ask: GroupImage) -> Result<Bytes> {
        self.shard.image(ask.0).await
    }

    pub(crate) async fn missing_records(self: Rc<Self>, ask: MissingRecords) -> Result<Records> {
        self.shard.records(ask.0, ask.1).await
    }

    pub(crate) async fn hand_over(self: Rc<Self>, _: HandOver) -> Result<()> {
        self.shard.hand_over().await;
        Ok(())
    }

    pub(crate) async fn create_topic(self: Rc<Self>, ask: CreateTopic) -> Result<()> {
        let settings = ask.settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        match ask.rehearse {
            true => self.shard.rehearse_topic(&ask.name, ask.partitions, ask.replicas, settings),
            false => {
                self.shard.create_topic(&ask.name, ask.partitions, ask.replicas, settings).await.map(|_| ())
            }
        }
    }

    pub(crate) async fn grow_topic(self: Rc<Self>, ask: GrowTopic) -> Result<()> {
        self.shard.grow_topic(&ask.name, ask.partitions, ask.rehearse).await
    }

    pub(crate) async fn alter_topic(self: Rc<Self>, ask: AlterTopic) -> Result<()> {
        self.shard.change_topic(&ask.name, &ask.changes, ask.replace, ask.rehearse).await
    }

    pub(crate) async fn delete_topic(self: Rc<Self>, ask: DeleteTopic) -> Result<()> {
        self.shard.delete_topic(&ask.0).await
    }

    pub(crate) async fn new_producer(self: Rc<Self>, _: NewProducer) -> Result<ProducerId> {
        self.shard.new_producer().await
    }

    pub(crate) async fn change_metadata(self: Rc<Self>, ask: ChangeMetadata) -> Result<()> {
        match &*ask.0 {
            // A node that cannot read what comes then would stop.
            Command::FinalizeFeatures { features } => self.shard.finalize(*features).await,
            command @ (Command::Reshape(_) | Command::SetNodeState { .. }) => self.reshape(command).await,
            Command::DeleteTopic { topic } => self.shard.delete_topic_by_id(*topic).await,
            command => self.shard.command(command).await.map(|_| ()),
        }
    }

    pub(crate) async fn metadata_version(self: Rc<Self>, _: MetadataVersion) -> Result<u64> {
        self.shard.newest_version().await
    }

    pub(crate) async fn ask_groups(self: Rc<Self>, ask: groups::Ask) -> Result<groups::Answer> {
        self.allow_share_groups(&ask).await?;
        match ask {
            groups::Ask::DeleteGroups(ask) => {
                let deleted = self
                    .each(ask.groups, async |raft_group| Box::pin(self.delete_group(raft_group)).await)
                    .await;
                deleted.map(groups::Answer::DeleteGroups)
            }
            ask => self.shard.answer(ask).await,
        }
    }
}
