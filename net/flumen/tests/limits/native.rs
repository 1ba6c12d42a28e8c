//! A test of fairness with a pipeline of small native requests that each take much CPU time. It needs a real
//! process, because work takes no time in the simulator.

use crate::common::Node;
use bytes::BytesMut;
use flumen_client::blocking::RawConnection;
use flumen_client::core::connection::Event;
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::{Offset, UnixMillis};
use flumen_wire::{Acks, MetadataRequest, ProduceRequest, StatusRequest, encode_request};
use std::io::{Read, Write};

#[test]
#[ignore = "slow"]
fn another_client_is_served_in_the_middle_of_a_long_pipeline() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(&directory.path().join("data"), 1, &[]);
    node.ok(&["topic", "create", "t", "--partitions", "3000"]);
    let [busy, mut other] = [(); 2].map(|()| RawConnection::connect(node.addr, None).unwrap());
    let raft_group =
        other.call(&MetadataRequest { topics: Vec::new() }).unwrap().topics[0].partitions[0].group;
    let mut builder = BatchBuilder::new(1_000, Compression::None).unwrap();
    builder.append(UnixMillis(-1), None, Some(b"value"), &[]).unwrap();
    let batch = builder.finish();

    // Each Status request walks all partitions, and all of them fit one read.
    let mut frames = BytesMut::new();
    (0..3_000).for_each(|number| encode_request(number, &StatusRequest {}, &mut frames).unwrap());
    encode_request(
        0,
        &ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: batch.clone() },
        &mut frames,
    )
    .unwrap();
    busy.socket().write_all(&frames).unwrap();
    busy.socket().read_exact(&mut [0]).unwrap();
    other.send_batch(raft_group, Acks::Quorum, &batch).unwrap();
    match other.recv().unwrap() {
        Event::Appended { result, .. } => {
            assert_eq!(result.unwrap().base_offset, Offset(0), "it came second")
        }
        event => panic!("{event:?}"),
    }
}
