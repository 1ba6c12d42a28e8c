//! Tests of how long a fetch waits for data.

use super::*;

/// How long a fetch took, and what it brought, while another client writes one value a second to each of
/// `writes`.
async fn fetch_beside(
    backend: &MemHost,
    options: FetchOptions,
    wanted: &[(i32, i64)],
    writes: &[(i32, usize)],
) -> (Duration, client::Fetched) {
    let reader = Client::connect(backend, 4).await;
    let writer = Client::connect(backend, 4).await;
    let began = backend.now();
    let read = async {
        let fetched = reader.fetch(options, wanted, &[]).await;
        (backend.now().since(began), fetched)
    };
    let write = async {
        for &(part, bytes) in writes {
            backend.sleep(SECOND).await;
            writer.produce(part, &value(bytes)).await;
        }
    };
    join2(read, write).await.0
}

#[test]
fn min_bytes_counts_over_all_shards() {
    on_a_node(
        4,
        |_| {},
        |backend| async move {
            let options = FetchOptions { bytes_min: 1_500, wait_ms: 30_000, ..FetchOptions::default() };
            let (took, fetched) =
                fetch_beside(&backend, options, &[(0, 0), (1, 0)], &[(0, 800), (1, 800), (0, 800)]).await;
            assert!((2 * SECOND..3 * SECOND).contains(&took), "{took:?}");
            assert_eq!(fetched.served(), [(0, 1), (1, 1)]);
        },
    );
}

#[test]
fn a_lagging_consumer_does_not_wait() {
    on_a_node(
        4,
        |_| {},
        |backend| async move {
            let writer = Client::connect(&backend, 4).await;
            for _ in 0..10 {
                writer.produce(0, &value(2_000)).await;
            }
            // More than the partition may bring at once.
            let options = FetchOptions {
                bytes_min: 10_000,
                part_bytes_max: 5_000,
                wait_ms: 30_000,
                ..FetchOptions::default()
            };
            let (took, fetched) = fetch_beside(&backend, options, &[(0, 0), (1, 0)], &[]).await;
            assert!(took < SECOND, "{took:?}");
            assert_eq!(fetched.served(), [(0, 2)]);
            // Once it has reached the log end, the fetch waits for more.
            let (took, fetched) =
                fetch_beside(&backend, FetchOptions { wait_ms: 3_000, ..options }, &[(0, 8), (1, 0)], &[])
                    .await;
            assert!((3 * SECOND..4 * SECOND).contains(&took), "{took:?}");
            assert_eq!(fetched.served(), [(0, 10)]);
        },
    );
}

#[test]
fn an_unknown_partition_does_not_end_the_wait() {
    on_a_node(
        4,
        |_| {},
        |backend| async move {
            let options = FetchOptions { wait_ms: 10_000, ..FetchOptions::default() };
            let (took, fetched) =
                fetch_beside(&backend, options, &[(99, 0), (0, 0), (1, 0)], &[(1, 10)]).await;
            assert!((SECOND..2 * SECOND).contains(&took), "{took:?}");
            assert_eq!(fetched.served(), [(1, 1)]);
            assert_eq!(fetched.parts.iter().find(|part| part.number == 99).unwrap().error, 3);
        },
    );
}

#[test]
fn appends_below_min_bytes_do_not_wake_a_fetch() {
    const APPENDS: usize = 200;
    for partitions in [1, 8] {
        on_a_node(
            8,
            |_| {},
            move |backend| async move {
                let (reader, writer) =
                    (Client::connect(&backend, 8).await, Client::connect(&backend, 8).await);
                let write = async |partition| {
                    let [_, before] = backend.messages_and_wake_ups();
                    for _ in 0..APPENDS {
                        writer.produce(partition, &value(200)).await;
                    }
                    backend.messages_and_wake_ups()[1] - before
                };
                write(2).await;
                let alone = write(2).await;
                let bytes_min = (APPENDS * crate::common::batch(&[&value(200)]).len()) as i32;
                let options = FetchOptions { bytes_min, wait_ms: 30_000, ..FetchOptions::default() };
                let wanted = Vec::from_iter(
                    (0..partitions).map(|part| (part, if part == 2 { 2 * APPENDS as i64 } else { 0 })),
                );
                let began = backend.now();
                let (fetched, beside) = join2(reader.fetch(options, &wanted, &[]), write(0)).await;
                assert_eq!(fetched.served(), [(0, APPENDS as i64)]);
                assert!(backend.now().since(began) < 10 * SECOND);
                assert!(
                    beside < alone + APPENDS as u64,
                    "{beside} wake-ups beside {partitions} partitions, {alone} alone"
                );
            },
        );
    }
}

#[test]
fn a_fetch_that_sleeps_through_appends_returns_them_at_its_timeout_or_at_a_partitions_limit() {
    for partitions in [1, 4] {
        on_a_node(
            4,
            |limits| limits.retention_grace_ms = 60_000,
            move |backend| async move {
                let from = |offset| {
                    Vec::from_iter((0..partitions).map(|part| (part, if part == 0 { offset } else { 0 })))
                };
                let options = FetchOptions { bytes_min: 50_000, wait_ms: 12_500, ..FetchOptions::default() };
                let (took, fetched) = fetch_beside(&backend, options, &from(0), &[(0, 100); 10]).await;
                assert_eq!((took.as_secs(), fetched.served()), (12, vec![(0, 10)]));
                let options = FetchOptions { part_bytes_max: 8_000, wait_ms: 20_000, ..options };
                let (took, fetched) = fetch_beside(&backend, options, &from(10), &[(0, 1_000); 10]).await;
                assert_eq!((took.as_secs(), fetched.served()), (8, vec![(0, 17)]));
            },
        );
    }
}
