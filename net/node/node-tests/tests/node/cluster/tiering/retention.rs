//! Retention over both tiers.

use super::*;
use flumen_kafka::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use flumen_kafka::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

impl Tiered {
    pub(super) async fn trim(&self, before: i64) {
        let topic = DeleteRecordsTopic::default()
            .with_name(text("t").into())
            .with_partitions(vec![DeleteRecordsPartition::default().with_offset(before)]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000);
        self.nodes
            .call((Api::DeleteRecords, 1), &request, |response: DeleteRecordsResponse| {
                (response.topics[0].partitions[0].low_watermark == before).then_some(())
            })
            .await;
    }

    pub(super) fn stored_records(&self) -> usize {
        self.store.objects.borrow().values().map(|bytes| bytes.len() / RECORD_BYTES).sum()
    }
}

#[test]
fn a_size_limit_counts_records_in_both_tiers_once() {
    with_store(1, |t| async move {
        t.write(0..200).await;
        t.alter("t", "local.retention.ms=-2").await.unwrap();
        t.write(200..260).await;
        t.alter("t", "remote.log.copy.disable=true").await.unwrap();
        t.write(260..300).await;
        t.alter("t", &format!("retention.bytes={}", 170 * RECORD_BYTES)).await.unwrap();
        t.wait(20).await;
        let kept = t.read().await.len();
        assert!((170..=184).contains(&kept), "{kept}");
        assert_eq!(t.stored_records(), kept - 40);
    });
}

#[test]
fn an_old_local_segment_does_not_expire_newer_objects_before_it() {
    with_store(1, |t| async move {
        t.write(0..100).await;
        t.write_at(100..120, t.nodes.backend.wall_ms() + 3_000_000).await;
        t.wait(3).await;
        assert_eq!(t.tiers().await, (120, 120), "a future timestamp keeps nothing on the drives");
        t.alter("t", "remote.log.copy.disable=true retention.ms=60000").await.unwrap();
        t.write(120..140).await;
        t.wait(25).await;
        assert_eq!((t.read().await, t.stored_records()), (all(100..140), 20));
        t.wait(50).await;
        assert_eq!(t.read().await, all(0..0), "an object with a future timestamp ages from its append");
    });
}

#[test]
fn retention_works_while_the_store_is_down_and_uploads_continue_at_the_log_start() {
    with_store(1, |t| async move {
        t.write(0..100).await;
        t.fail(StoreFault::Refused);
        t.restart().await;
        t.write(100..140).await;
        t.alter("t", "retention.ms=1000").await.unwrap();
        t.wait(15).await;
        assert_eq!((t.offset_at(EARLIEST).await, t.report().await.totals.local_bytes), (140, 0));
        t.alter("t", "retention.ms=-1").await.unwrap();
        t.write(140..160).await;
        t.trim(143).await;
        t.fail(None);
        t.wait(PROBATION).await;
        assert_eq!((t.tiers().await, t.read().await, t.stored_records()), ((160, 160), all(143..160), 18));
    });
}

#[test]
fn a_trim_within_a_page_holds_through_later_uploads_and_restarts() {
    with_store(1, |t| async move {
        t.write(0..100).await;
        t.trim(33).await;
        assert_eq!(t.offset_at(EARLIEST).await, 33);
        t.write(100..200).await;
        t.restart().await;
        assert_eq!((t.read().await, t.offset_at(1000).await), (all(33..200), 33));
        assert!(t.stored_records() < 182);
    });
}
