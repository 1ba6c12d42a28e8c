//! Reads of records that are only in the store.

use super::*;

#[test]
fn old_records_are_found_by_offset_and_time_after_a_restart() {
    with_store(1, |t| async move {
        t.write(0..200).await;
        t.alter("t", "remote.log.copy.disable=true").await.unwrap();
        t.write_at(200..210, 0).await;
        t.restart().await;
        assert_eq!(t.read().await, all(0..210));
        for (time, offset) in
            [(0, 0), (1001, 1), (1077, 77), (1199, 199), (1200, -1), (-3, 199), (-4, 200), (-5, 199)]
        {
            assert_eq!(t.offset_at(time).await, offset, "{time}");
        }
    });
}

#[test]
fn a_new_replica_copies_only_the_local_part_and_serves_all() {
    with_store(2, |t| async move {
        t.write(0..100).await;
        t.nodes.let_join(3).await;
        t.fail(StoreFault::Refused);
        t.write(100..110).await;
        t.nodes.run_operation(t.nodes.reassignment_of("t", &[4]).await).await;
        assert_eq!(
            (
                t.leader().await,
                t.offset_at(EARLIEST).await,
                t.report().await.totals.local_bytes as usize / RECORD_BYTES
            ),
            (3, 0, 10)
        );
        t.fail(None);
        assert_eq!(t.read().await, all(0..110));
    });
}

#[test]
fn a_hanging_store_delays_no_other_partition_of_a_fetch() {
    with_store(1, |t| async move {
        t.write(0..40).await;
        t.nodes.create_filled("live", -1, 1).await;
        for topic in ["t", "live"] {
            t.nodes.run_operation(t.nodes.reassignment_of(topic, &[1]).await).await;
        }
        t.fail(StoreFault::Hang);
        let mut request = fetch("t", 0, 0).with_min_bytes(1).with_max_wait_ms(5000);
        let mut codes = Vec::new();
        request.topics.extend(fetch("live", 0, 0).topics);
        for _ in 0..20 {
            let response: FetchResponse =
                t.nodes.call_node(0, Api::Fetch, 11, &request).await.expect("it does not wait");
            let part = |name: &str| {
                &response.responses.iter().find(|topic| topic.topic.as_str() == name).unwrap().partitions[0]
            };
            assert!(part("live").records.as_ref().is_some_and(|records| !records.is_empty()));
            codes.push(part("t").error_code);
            t.nodes.backend.sleep(ms(500)).await;
        }
        codes.dedup();
        assert_eq!(codes, [0, 6, 0]);
    });
}

#[test]
fn a_corrupt_or_missing_object_is_reported_and_never_skipped() {
    with_store(1, |t| async move {
        t.write(0..40).await;
        let key = t.keys("/data/").remove(0);
        let intact = t.store.objects.borrow_mut().remove(&key).unwrap();
        let mut shifted = intact.to_vec();
        shifted[7] ^= 1;
        for (object, cause) in [(None, "no such object"), (Some(shifted), "missing or corrupt")] {
            t.store.objects.borrow_mut().extend(object.map(|bytes| (key.clone(), bytes.into())));
            let response: FetchResponse = t
                .nodes
                .call_node(
                    t.leader().await,
                    Api::Fetch,
                    11,
                    &fetch("t", 0, 0).with_min_bytes(1).with_max_wait_ms(200),
                )
                .await
                .unwrap();
            let problem = t.report().await.problem.unwrap();
            assert!(
                response.responses[0].partitions[0].error_code == 6
                    && problem.contains(cause)
                    && problem.contains(&key),
                "{problem}"
            );
            t.wait(2).await;
        }
        t.store.objects.borrow_mut().insert(key, intact);
        assert_eq!(t.read().await, all(0..40));
    });
}

#[test]
fn the_first_cold_record_takes_at_most_four_round_trips() {
    with_store(1, |t| async move {
        t.write(0..300).await;
        t.restart().await;
        t.store.latency.set(ms(100));
        let leader = t.leader().await;
        let began = t.nodes.backend.now();
        let response: FetchResponse = t
            .nodes
            .call_node(leader, Api::Fetch, 11, &fetch("t", 0, 150).with_min_bytes(1).with_max_wait_ms(5000))
            .await
            .unwrap();
        assert!(
            response.responses[0].partitions[0].records.as_ref().is_some_and(|records| !records.is_empty())
        );
        assert!((ms(200)..ms(450)).contains(&t.nodes.backend.now().since(began)));
    });
}

#[test]
fn more_readers_than_the_cache_holds_all_reach_the_end() {
    with_store(1, |t| async move {
        t.write(0..200).await;
        t.store.latency.set(ms(30));
        let t = Rc::new(t);
        let mut readers = Vec::new();
        for reader in vec![t.clone(); 40] {
            readers.push(t.nodes.backend.spawn(async move { reader.read().await }));
            t.nodes.backend.sleep(ms(70)).await;
        }
        for reader in readers {
            assert_eq!(reader.await, all(0..200));
        }
    });
}
