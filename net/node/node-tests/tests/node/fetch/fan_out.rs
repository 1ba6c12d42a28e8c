//! Tests of many consumers that wait for the same partition.

use super::*;
use std::rc::Rc;

const SUBSCRIBERS: usize = 200;

fn with_subscribers(test: impl AsyncFnOnce(MemHost, Client, Vec<Rc<Client>>) + Send + 'static) {
    let limits = |limits: &mut Limits| limits.connections_max = 2 * SUBSCRIBERS;
    on_a_node(2, limits, |backend| async move {
        let mut subscribers = Vec::new();
        for _ in 0..SUBSCRIBERS {
            subscribers.push(Rc::new(Client::connect(&backend, 2).await));
        }
        test(backend.clone(), Client::connect(&backend, 2).await, subscribers).await;
    });
}

/// Starts a fetch of partition 0, which yields its result and its duration.
fn start_fetch(
    backend: &MemHost,
    client: &Rc<Client>,
    offset: i64,
    wait_ms: i32,
) -> impl Future<Output = (client::Fetched, Duration)> + use<> {
    let (clock, client, began) = (backend.clone(), client.clone(), backend.now());
    let (sender, receiver) = flumen_engine::oneshot::oneshot();
    drop(backend.spawn(async move {
        let fetched =
            client.fetch(FetchOptions { wait_ms, ..FetchOptions::default() }, &[(0, offset)], &[]).await;
        sender.send((fetched, clock.now().since(began)));
    }));
    async { receiver.receive().await.unwrap() }
}

#[test]
fn subscribers_stay_on_their_cores_and_share_one_read_there() {
    with_subscribers(async |backend, producer, subscribers| {
        for offset in 0..10 {
            let [before, _] = backend.messages_and_wake_ups();
            let fetches =
                Vec::from_iter(subscribers.iter().map(|one| start_fetch(&backend, one, offset, 5_000)));
            backend.sleep(SECOND / 100).await;
            producer.produce(0, &format!("price {offset}")).await;
            for fetch in fetches {
                let (fetched, took) = fetch.await;
                assert_eq!(fetched.parts[0].values, [(offset as u64, format!("price {offset}"))]);
                assert!(took < SECOND, "{took:?}");
            }
            // The other core's first subscriber and its shared read each take a request and a response.
            let messages = backend.messages_and_wake_ups()[0] - before;
            assert!(offset < 8 || (4..20).contains(&messages), "{messages} messages in round {offset}");
        }
    });
}

#[test]
fn each_subscriber_of_a_shared_read_keeps_its_own_timeout() {
    with_subscribers(async |backend, producer, subscribers| {
        // The last one waits longer than a shared read does.
        let waits = [1, 3, 2, 25].into_iter().cycle();
        let start = |(one, seconds)| (start_fetch(&backend, one, 0, seconds * 1000), seconds);
        let fetches = Vec::from_iter(subscribers.iter().zip(waits).map(start));
        backend.sleep(20 * SECOND).await;
        producer.produce(0, "late").await;
        for (fetch, seconds) in fetches {
            let (fetched, took) = fetch.await;
            assert_eq!(took.as_secs(), seconds.min(20) as u64);
            assert_eq!((fetched.parts[0].error, fetched.served().len()), (0, usize::from(seconds > 20)));
        }
    });
}

#[test]
fn every_subscriber_gets_the_error_of_a_shared_read_at_once() {
    with_subscribers(async |backend, _, subscribers| {
        for fetch in Vec::from_iter(subscribers.iter().map(|one| start_fetch(&backend, one, 7, 5_000))) {
            let (fetched, took) = fetch.await;
            assert!(fetched.parts[0].error == 1 && took < SECOND, "{:?} after {took:?}", fetched.parts);
        }
    });
}
