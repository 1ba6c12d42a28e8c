//! Tests of the size of fetch responses. librdkafka closes the connection if one exceeds
//! `receive.message.max.bytes`, which it requires to be 512 bytes above `fetch.max.bytes`, and then repeats
//! the request.

use super::*;

const BEYOND: usize = 512;

#[test]
fn large_batches_on_several_shards_are_all_returned_one_at_a_time() {
    const EACH: i64 = 5;
    on_a_node(
        4,
        |_| {},
        |backend| async move {
            let client = Client::connect(&backend, 4).await;
            for number in 0..4 * EACH {
                client.produce((number % 4) as i32, &value(30_000)).await;
            }
            let options = FetchOptions { bytes_max: 31_000, ..FetchOptions::default() };
            let mut next = [0; 4];
            for turn in 0..4 * EACH {
                // A client without a session begins with another partition each time.
                let wanted: Vec<(i32, i64)> =
                    (0..4).map(|at| (turn as usize + at) % 4).map(|part| (part as i32, next[part])).collect();
                let fetched = client.fetch(options, &wanted, &[]).await;
                assert!(fetched.bytes <= 31_000 + BEYOND, "{} bytes", fetched.bytes);
                let served = fetched.served();
                assert_eq!(served.len(), 1, "{served:?}");
                served.into_iter().for_each(|(part, behind)| next[part as usize] = behind);
            }
            assert_eq!(next, [EACH; 4]);
        },
    );
}

#[test]
fn one_batch_is_returned_alone_however_large_it_is() {
    on_a_node(
        4,
        |_| {},
        |backend| async move {
            let client = Client::connect(&backend, 4).await;
            for part in 0..4 {
                client.produce(part, &value(20_000 + part as usize)).await;
            }
            let options = FetchOptions { bytes_max: 100, part_bytes_max: 100, ..FetchOptions::default() };
            for first in 0..4 {
                let wanted: Vec<(i32, i64)> = (0..4).map(|at| ((first + at) % 4, 0)).collect();
                let fetched = client.fetch(options, &wanted, &[]).await;
                assert_eq!(fetched.served(), [(first, 1)], "the first partition in the request");
            }
        },
    );
}

#[test]
fn response_overhead_counts_towards_the_size_limit() {
    const PARTS: i32 = 60;
    on_a_node(
        PARTS as u32,
        |_| {},
        |backend| async move {
            let client = Client::connect(&backend, PARTS as usize).await;
            for part in 0..PARTS {
                for _ in 0..4 {
                    client.produce(part, &value(200)).await;
                }
            }
            let wanted: Vec<(i32, i64)> = (0..PARTS).map(|part| (part, 0)).collect();
            let options = FetchOptions { bytes_max: 20_000, ..FetchOptions::default() };
            let fetched = client.fetch(options, &wanted, &[]).await;
            assert!((16_000..=20_000).contains(&fetched.bytes), "{} bytes", fetched.bytes);
        },
    );
}
