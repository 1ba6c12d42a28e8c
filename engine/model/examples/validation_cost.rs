//! A benchmark of compressed batch validation: its cost for each codec and batch size, beside the checks that
//! every batch gets. Rounds are interleaved, and the table shows their median with the first and third
//! quartile.
//!
//! `cargo run --release -p flumen-model --features compression --example validation_cost`
#![allow(clippy::disallowed_methods, clippy::print_stdout, reason = "a benchmark reads the clock and prints")]

use bytes::Bytes;
use flumen_model::batch::{BatchBuilder, BatchView, CompressedValidator, Compression, check_produced};
use flumen_model::node::limits::BATCH_BYTES_HARD_MAX;
use flumen_model::{Result, UnixMillis};
use std::hint::black_box;
use std::time::Instant;

const ROUNDS: usize = 201;
/// Uncompressed bytes of one measurement. Few, so that the scheduler rarely interrupts one.
const SAMPLE_BYTES: usize = 128 * 1024;
const BATCH_BYTES: [usize; 3] = [1024, 16 * 1024, 256 * 1024];

/// One row of the table.
struct Case {
    codec: Compression,
    plain_bytes: usize,
    /// Different batches, so that the branch predictor cannot learn one.
    batches: Vec<Bytes>,
    /// Microseconds per batch in each round, without and with decompression.
    samples: [Vec<f64>; 2],
}

fn main() -> Result<()> {
    let mut cases = Vec::new();
    for plain_bytes in BATCH_BYTES {
        for codec in Compression::ALL {
            let seeds = 0..SAMPLE_BYTES.div_ceil(plain_bytes) as u64;
            let batches = seeds.map(|seed| json_batch(codec, plain_bytes, seed)).collect::<Result<_>>()?;
            cases.push(Case { codec, plain_bytes, batches, samples: Default::default() });
        }
    }
    for _ in 0..ROUNDS {
        for case in &mut cases {
            // Both measurements find the batches in the CPU's cache, as after a read from the socket.
            case.batches.iter().try_for_each(|batch| validate(black_box(batch), false))?;
            for (samples, decompresses) in case.samples.iter_mut().zip([false, true]) {
                let start = Instant::now();
                case.batches.iter().try_for_each(|batch| validate(black_box(batch), decompresses))?;
                samples.push(start.elapsed().as_secs_f64() * 1e6 / case.batches.len() as f64);
            }
        }
    }
    println!("| records | codec | ratio | off, µs per batch | on, µs per batch | on, uncompressed MB/s |");
    println!("|--:|---|--:|--:|--:|--:|");
    for Case { codec, plain_bytes, batches, samples } in cases {
        let [off, on] = samples.map(quartiles);
        let show = |[low, median, high]: [f64; 3]| format!("{median:.1} ({low:.1}–{high:.1})");
        let ratio = plain_bytes as f64 / batches[0].len() as f64;
        let rate = plain_bytes as f64 / on[1];
        let size = plain_bytes / 1024;
        let name = codec.name();
        println!("| {size} KiB | {name} | {ratio:.1} | {} | {} | {rate:.0} |", show(off), show(on));
    }
    Ok(())
}

fn validate(bytes: &[u8], decompresses: bool) -> Result<()> {
    let batch = BatchView::parse(bytes)?;
    if decompresses && batch.compression() != Compression::None {
        check_produced(bytes, BATCH_BYTES_HARD_MAX)?;
        let mut validator = CompressedValidator::new(&batch)?;
        while !validator.step()? {}
    }
    check_produced(bytes, BATCH_BYTES_HARD_MAX).map(drop)
}

/// A batch of JSON events of about 150 bytes each.
fn json_batch(codec: Compression, plain_bytes: usize, seed: u64) -> Result<Bytes> {
    let mut builder = BatchBuilder::new(BATCH_BYTES_HARD_MAX, codec)?;
    let mut random = seed;
    for index in 0.. {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let user = random >> 44;
        let item = random >> 30 & 0xfff;
        let status = 200 + (random >> 20 & 3);
        let value = format!(
            r#"{{"time":{},"user":{user},"path":"/api/v1/items/{item}","status":{status},"agent":"Mozilla/5.0 (X11; Linux)","trace":"{random:016x}"}}"#,
            1_700_000_000_000 + index
        );
        if builder.append(UnixMillis(index), None, Some(value.as_bytes()), &[])? >= plain_bytes {
            break;
        }
    }
    Ok(builder.finish())
}

fn quartiles(mut samples: Vec<f64>) -> [f64; 3] {
    samples.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| samples[samples.len() * quarter / 4])
}
