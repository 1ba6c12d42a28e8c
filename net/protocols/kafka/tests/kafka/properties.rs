//! Property tests: decoding never panics on any input.

use crate::all_headers;
use flumen_kafka::examples::example;
use flumen_kafka::fuzz_targets::{kafka_frame, kafka_request, read_any};
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn noise_never_panics(data in proptest::collection::vec(any::<u8>(), 0..200)) {
        kafka_frame(&data);
        kafka_request(&data);
    }

    #[test]
    fn corrupted_requests_never_panic(
        which: prop::sample::Index,
        flips in proptest::collection::vec((any::<prop::sample::Index>(), 1..=255u8), 1..4),
    ) {
        let headers: Vec<_> = all_headers().collect();
        let header = headers[which.index(headers.len())];
        let mut body = example(header);
        if !body.is_empty() {
            for (at, flip) in flips {
                let at = at.index(body.len());
                body[at] ^= flip;
            }
        }
        let _ = read_any(header, &body);
    }
}
