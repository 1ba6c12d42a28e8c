//! Tests of fairness between partitions that all have more data than fits in a response.

use super::*;
use std::collections::BTreeMap;

/// Reads 12 partitions in one session, and counts how many responses had records for each. The first shard
/// has small records; the second has large ones, and serves one at a time.
async fn served(backend: &MemHost, responses: i32, forgets: bool) -> BTreeMap<i32, usize> {
    let client = Client::connect(backend, 12).await;
    for _ in 0..30 {
        for part in 0..12 {
            client.produce(part, &value(if part % 2 == 0 { 2_000 } else { 20_000 })).await;
        }
    }
    let options = FetchOptions { part_bytes_max: 5_000, ..FetchOptions::default() };
    let all: Vec<(i32, i64)> = (0..12).map(|part| (part, 0)).collect();
    let first = client.fetch(FetchOptions { session: (0, 0), ..options }, &all, &[]).await;
    let session = first.session;
    let mut updated = first.served();
    let mut count = BTreeMap::new();
    let mut paused: Vec<(i32, i64)> = Vec::new();
    for epoch in 1..=responses {
        updated.iter().for_each(|(part, _)| *count.entry(*part).or_default() += 1);
        // Java's consumer forgets a partition while its application has records of it, and names it again
        // then.
        let (wanted, forgotten) = match forgets {
            true => (
                std::mem::replace(&mut paused, updated.clone()),
                updated.iter().map(|(part, _)| *part).collect(),
            ),
            false => (updated, Vec::new()),
        };
        updated = client
            .fetch(FetchOptions { session: (session, epoch), ..options }, &wanted, &forgotten)
            .await
            .served();
    }
    count
}

#[test]
fn each_partition_of_a_session_has_its_turn_whatever_the_others_have() {
    for forgets in [false, true] {
        on_a_node(
            12,
            |_| {},
            move |backend| async move {
                // None is read to its end in so many.
                let count = served(&backend, 14, forgets).await;
                let least = (0..12).map(|part| count.get(&part).copied().unwrap_or(0)).min();
                assert!(least >= Some(2), "{count:?} of 14 answers, forgets: {forgets}");
            },
        );
    }
}

#[test]
fn fetching_many_partitions_from_disk_reads_each_byte_about_once() {
    const PARTS: i32 = 24;
    const BATCHES: i64 = 16;
    const BATCH: usize = 32 * 1024;
    let limits = |limits: &mut Limits| {
        limits.reply_bytes_per_connection_max = 600_000;
        limits.read_ahead_bytes_max = 512 * 1024;
    };
    on_a_node(PARTS as u32, limits, |backend| async move {
        let client = Client::connect(&backend, PARTS as usize).await;
        for _ in 0..BATCHES {
            for part in 0..PARTS {
                client.produce(part, &value(BATCH)).await;
            }
        }
        let before = backend.world().bytes_read();
        let options = FetchOptions { part_bytes_max: 4 * BATCH as i32 + 1000, ..FetchOptions::default() };
        let mut updated: Vec<(i32, i64)> = (0..PARTS).map(|part| (part, 0)).collect();
        let mut session = (0, 0);
        let mut left = PARTS as i64 * BATCHES;
        while left > 0 {
            let fetched = client.fetch(FetchOptions { session, ..options }, &updated, &[]).await;
            session = (fetched.session, session.1 + 1);
            left -= fetched.parts.iter().map(|part| part.values.len() as i64).sum::<i64>();
            updated = fetched.served();
            assert!(!updated.is_empty(), "a fetch always makes progress");
        }
        let read = backend.world().bytes_read() - before;
        let stored = PARTS as u64 * BATCHES as u64 * BATCH as u64;
        assert!(read < 2 * stored, "{read} bytes were read for {stored}");
    });
}

#[test]
fn consumers_in_step_share_their_disk_reads() {
    const BATCHES: i64 = 200;
    const BATCH: usize = 32 * 1024;
    let limits = |limits: &mut Limits| {
        limits.read_ahead_bytes_max = 512 * 1024;
        // A limit that grows after the first response would put the consumers out of step.
        limits.fetch_bytes_max = limits.reply_bytes_per_connection_max;
    };
    on_a_node(1, limits, |backend| async move {
        let client = Client::connect(&backend, 1).await;
        for _ in 0..BATCHES {
            client.produce(0, &value(BATCH)).await;
        }
        let before = backend.world().bytes_read();
        let mut offsets = [0; 5];
        let options = FetchOptions { part_bytes_max: 4 * BATCH as i32 + 1000, ..FetchOptions::default() };
        while offsets[0] < BATCHES / 2 {
            for offset in &mut offsets {
                *offset = client.fetch(options, &[(0, *offset)], &[]).await.served()[0].1;
            }
        }
        let read = backend.world().bytes_read() - before;
        let fetched = offsets[0] as u64 * BATCH as u64;
        assert!((fetched..2 * fetched).contains(&read), "{read} bytes were read for {fetched}");
    });
}
