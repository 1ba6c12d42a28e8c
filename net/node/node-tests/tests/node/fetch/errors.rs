//! Tests of fetch errors: which error a consumer gets, and how often.

use super::*;
use crate::common::position_of;

#[test]
fn an_error_is_returned_immediately_and_retries_are_throttled() {
    on_a_node(
        4,
        |_| {},
        |backend| async move {
            let client = Client::connect(&backend, 4).await;
            let options = FetchOptions { wait_ms: 500, ..FetchOptions::default() };
            // No such partition, alone and beside one that waits; an offset that is not there yet, and one
            // that never is.
            for (wanted, error) in
                [(vec![(99, 0)], 3), (vec![(0, 77), (1, 0)], 1), (vec![(0, -5), (1, 0)], 1)]
            {
                client.fetch(FetchOptions::default(), &[(2, 0)], &[]).await;
                let began = backend.now();
                let mut responses = 0;
                while backend.now().since(began) < SECOND {
                    let fetched = client.fetch(options, &wanted, &[]).await;
                    assert!(fetched.parts.iter().any(|part| part.error == error), "{:?}", fetched.parts);
                    responses += 1;
                    let took = backend.now().since(began);
                    assert!(responses > 1 || took < SECOND / 20, "the first one after {took:?}");
                }
                assert!((3..=11).contains(&responses), "{responses} responses in a second for {wanted:?}");
            }
        },
    );
}

#[test]
fn records_are_returned_immediately_beside_a_partition_that_keeps_failing() {
    on_a_node(
        4,
        |_| {},
        |backend| async move {
            let reader = Client::connect(&backend, 4).await;
            let writer = Client::connect(&backend, 4).await;
            let options = FetchOptions { wait_ms: 500, ..FetchOptions::default() };
            let wanted = [(0, 77), (1, 0)];
            reader.fetch(options, &wanted, &[]).await;
            let write = async {
                backend.sleep(SECOND / 50).await;
                writer.produce(1, "now").await;
                backend.now()
            };
            let read = async { (reader.fetch(options, &wanted, &[]).await, backend.now()) };
            let ((fetched, read), written) = join2(read, write).await;
            assert_eq!(fetched.served(), [(1, 1)]);
            assert!(read.since(written) < SECOND / 50);
        },
    );
}

#[test]
fn consumers_read_up_to_corrupt_records_and_then_get_an_error() {
    on_a_node(
        4,
        |_| {},
        |backend| async move {
            let client = Client::connect(&backend, 4).await;
            for number in 0..100 {
                client.produce(1, &format!("order {number}.{}", value(7_000))).await;
            }
            let world = backend.world();
            let needle = b"order 20.";
            let place = world.files().into_iter().find_map(|(path, _)| {
                let bytes = world.read_file(&path).unwrap();
                let is_log = path.extension().is_some_and(|extension| extension == "log");
                let at = position_of(needle, &bytes);
                at.filter(|_| is_log).map(|at| (path, at))
            });
            let (path, at) = place.expect("the first records are stored");
            world.corrupt(path, at as u64, 1).unwrap();
            let mut next = 0;
            let error = loop {
                let mut fetched = client.fetch(FetchOptions::default(), &[(1, next)], &[]).await;
                match fetched.served()[..] {
                    [(1, behind)] => next = behind,
                    _ => break fetched.parts.remove(0).error,
                }
            };
            // CORRUPT_MESSAGE. Consumers would retry KAFKA_STORAGE_ERROR forever without reporting it.
            assert_eq!(error, 2);
            assert!((1..=20).contains(&next), "{next} records came before");
        },
    );
}
