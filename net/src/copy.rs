//! What a backup is made of: the state of a group and its records, as another replica would get them, in pieces that fit a frame.

use crate::connection::Connection;
use bytes::Bytes;
use flumen_cores::{Describe, GroupImage, MissingRecords, only};
use flumen_io::Host;
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::{Code, Error, Offset, Result};
use flumen_wire::{CopyReply, CopyRequest};

pub(crate) const PIECE_BYTES_MAX: usize = ORDINARY_BATCH_BYTES_MAX / 2;

impl<H: Host> Connection<H> {
    pub(crate) async fn copy(&self, request: CopyRequest) -> Result<CopyReply> {
        self.shard.control_or_refuse()?;
        let wrong = || {
            Error::new(
                Code::InvalidRequest,
                "ask for one piece of a copy after the other, from position 0 on",
            )
        };
        // Taken out meanwhile: a connection never has two in memory.
        let last = self.copied.take().ok_or_else(wrong)?;
        let taken = if request.position == 0 { self.take_copy(&request).await } else { Ok(last) };
        self.copied.set(Some(Default::default()));
        let (whole, end) = taken?;
        let rest = whole.get(request.position as usize..).ok_or_else(wrong)?;
        let piece = whole.slice_ref(&rest[..rest.len().min(PIECE_BYTES_MAX)]);
        if piece.len() < rest.len() {
            self.copied.set(Some((whole.clone(), end)));
        }
        Ok(CopyReply {
            journal_bytes: self.shard.log().journal_bytes(),
            end,
            bytes: whole.len() as u64,
            piece,
        })
    }

    async fn take_copy(&self, &CopyRequest { group, from, to, .. }: &CopyRequest) -> Result<(Bytes, Offset)> {
        if group.is_state() {
            self.router.catch_up(&self.shard).await;
            return Ok((self.shard.image(group).await?, to));
        }
        let home = self.shard.view().partition(group).map(|(_, placed)| placed.replicas[0].place());
        let home = home.ok_or_else(|| Error::new(Code::UnknownTopic, "the topic was deleted"))?;
        let own = if self.router.is_alone() { home } else { (self.shard.node(), self.shard.id()) };
        let (node, shard) = self.elsewhere(group).unwrap_or(Ok(own))?;
        // Whoever answers this has all that was acked.
        let described = only(self.router.ask_at(node, shard, Describe(vec![group])).await?)?;
        if let Some(from) = from {
            if from < described.log_start {
                return Err(Error::new(
                    Code::OffsetOutOfRange,
                    format!("offset {from} is deleted: go on at the log start"),
                ));
            }
            let records = self.router.ask_at(node, shard, MissingRecords(group, (from, to))).await?;
            return Ok((records.runs.concat().into(), records.end));
        }
        if let Some(offset) = described.damaged_from {
            return Err(Error::new(
                Code::Corrupt,
                format!("it is damaged from offset {offset} on: see `flumen check`"),
            ));
        }
        Ok((self.router.ask_at(node, shard, GroupImage(group)).await?, to))
    }
}
