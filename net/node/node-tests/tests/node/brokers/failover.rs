//! Tests of leader failover while clients produce and consume.

use crate::brokers::fixture::{FAILOVER_MAX, SECOND, on_three, topic};
use crate::brokers::producer::Producer;
use crate::brokers::reader::Reader;
use flumen_io::IoBackend;
use std::rc::Rc;

#[test]
fn writes_continue_after_a_failover_and_every_record_is_read_once_and_in_order() {
    for seed in 0..2 {
        on_three(seed, move |three| async move {
            three.make(topic("orders", 1, 3, &[])).await;
            let producer = Rc::new(Producer::new(&three, three.controller().await, "orders").await);
            let reader = Rc::new(Reader::new("orders"));
            let writer = producer.clone();
            let at = three.clone();
            let writing = three.backend.spawn(async move { writer.run(&at).await });
            let writer = producer.clone();
            let at = three.clone();
            let observer = reader.clone();
            let has_all = move |read| writer.ends.get() && read == writer.acked.get();
            let reading = three.backend.spawn(async move { observer.run(&at, has_all).await });
            for _ in 0..3 {
                three.backend.sleep(SECOND).await;
                let (_, leader) = producer.last.get();
                three.kill(leader);
                let killed = three.backend.now();
                let is_led = async || (producer.last.get().1 != leader).then(|| producer.last.get().0);
                let took = three.wait("another leads", is_led).await.since(killed);
                assert!(took < FAILOVER_MAX, "seed {seed}: the next ack came after {took:?}");
                three.start(leader);
                three.backend.sleep(SECOND).await;
            }
            producer.ends.set(true);
            writing.await;
            reading.await;
            assert!(reader.read.get() > 300, "only {} records were written", reader.read.get());
        });
    }
}
