//! Tests of the large responses that a consumer with a backlog gets.

use super::*;

const PARTITIONS: i32 = 8;
const SMALL: usize = 64 * 1024;
const PART_BYTES: usize = 50_000;

/// Checks the sizes of fetches of all partitions, each of which has more than its limit.
fn response_sizes(fetch_bytes_max: usize, expected: std::ops::Range<usize>) {
    let limits = move |limits: &mut Limits| {
        limits.reply_bytes_per_connection_max = SMALL;
        limits.fetch_bytes_max = fetch_bytes_max;
    };
    on_a_node(PARTITIONS as u32, limits, move |backend| async move {
        let client = Client::connect(&backend, PARTITIONS as usize).await;
        for part in (0..PARTITIONS).cycle().take(6 * PARTITIONS as usize) {
            client.produce(part, &value(9_900)).await;
        }
        let wanted = Vec::from_iter((0..PARTITIONS).map(|part| (part, 0)));
        let options = FetchOptions { part_bytes_max: PART_BYTES as i32, ..FetchOptions::default() };
        assert!(client.fetch(options, &wanted, &[]).await.bytes <= SMALL, "a new connection starts small");
        // These would use up the core's budget if a response kept its reservation.
        let mut largest = 0;
        for _ in 0..300 {
            largest = largest.max(client.fetch(options, &wanted, &[]).await.bytes);
        }
        let last = client.fetch(options, &wanted, &[]).await.bytes;
        assert!(expected.contains(&largest) && expected.contains(&last), "{largest} and {last} bytes");
    });
}

#[test]
fn a_consumer_with_a_backlog_gets_all_that_it_requests_in_one_response() {
    response_sizes(55 << 20, 390_000..410_000);
}

#[test]
fn the_setting_limits_a_large_response() {
    response_sizes(200_000, 150_000..200_001);
}

#[test]
fn clients_that_never_read_their_responses_do_not_slow_one_that_does() {
    let limits = |limits: &mut Limits| {
        limits.reply_bytes_per_connection_max = 1 << 20;
        limits.in_flight_bytes_per_shard_max = 1 << 20;
    };
    on_a_node(1, limits, move |backend| async move {
        let client = Client::connect(&backend, 1).await;
        for _ in 0..90 {
            client.produce(0, &value(9_900)).await;
        }
        let options = FetchOptions { part_bytes_max: 1 << 20, ..FetchOptions::default() };
        let mut stalled = Vec::new();
        for _ in 0..20 {
            let other = Client::connect(&backend, 1).await;
            let response =
                flumen_io::local::timeout(&backend, Duration::ZERO, other.fetch(options, &[(0, 0)], &[]));
            assert!(response.await.is_err());
            stalled.push(other);
            backend.sleep(SECOND / 100).await;
        }
        assert!(client.fetch(options, &[(0, 0)], &[]).await.bytes <= SMALL, "the core is congested");
        let next = client.fetch(options, &[(0, 0)], &[]).await.bytes;
        assert!(next > 2 * SMALL, "{next} bytes");
    });
}
