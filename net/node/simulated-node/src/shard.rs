//! A shard without its node, for the tests of the engine.

use crate::BoxFuture;
use flumen_engine::controller::{MetadataUpdate, ShardReport};
use flumen_engine::{Shard, ShardConfig};
use flumen_io::local::LocalQueue;
use flumen_io::mem::MemBackend;
use flumen_model::{Error, Result};
use std::rc::Rc;

/// [`Shard::open`], without the report of the journal's scan.
#[inline(never)]
pub fn open_shard(
    backend: MemBackend,
    config: ShardConfig,
) -> BoxFuture<'static, Result<Rc<Shard<MemBackend>>>> {
    Box::pin(async move { Ok(Shard::open(backend, config).await?.0) })
}

/// [`Shard::start`].
#[inline(never)]
pub fn start_shard(shard: &Rc<Shard<MemBackend>>, on_failure: Rc<dyn Fn(Error)>) {
    shard.start(move |error| on_failure(error));
}

/// [`Shard::run_metadata_follower`].
#[inline(never)]
pub fn follow_metadata(
    shard: Rc<Shard<MemBackend>>,
    inbox: LocalQueue<MetadataUpdate>,
    on_report: Rc<dyn Fn(ShardReport)>,
) -> BoxFuture<'static, ()> {
    Box::pin(shard.run_metadata_follower(inbox, move |report| on_report(report)))
}
