//! Tests of Kafka clients on a node with two cores: all API versions, partitions on either core, and
//! malformed requests.

use crate::common::kafka::{KAFKA, KafkaClient, name, newest, produce, text};
use crate::common::{NativeClient, config, run_node, values_of};
use bytes::{Buf, Bytes};
use flumen_io::local::{join2, timeout};
use flumen_io::mem::{MemBackend, MemWorld};
use flumen_io::{IoBackend, Stream};
use flumen_kafka::client::{self, Decodable};
use flumen_kafka::examples::{example, frame};
use flumen_kafka::messages::*;
use flumen_kafka::{APIS, Api, Header, codes};
use flumen_node::{Advertised, KafkaConfig, KafkaListener, NodeConfig};
use std::future::Future;
use std::time::Duration;

/// A second listener, for clients that know the node by a name.
const OUTSIDE: &str = "127.0.0.1:9093";
const SECOND: Duration = Duration::from_secs(1);

fn on_a_node<F: Future<Output = ()> + 'static>(client: impl FnOnce(MemBackend) -> F + Send + 'static) {
    on_a_node_of(&MemWorld::new(), client);
}

fn on_a_node_of<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    client: impl FnOnce(MemBackend) -> F + Send + 'static,
) {
    let told = Advertised { host: "logs.example.net".to_owned(), port: Some(19092) };
    let kafka = KafkaConfig {
        listeners: vec![
            KafkaListener { listen: KAFKA.parse().unwrap(), advertised: None },
            KafkaListener { listen: OUTSIDE.parse().unwrap(), advertised: Some(told) },
        ],
        broker_per_core: false,
        auto_create_topics: true,
        default_partitions: 4,
    };
    let config = NodeConfig { kafka: Some(kafka), ..config(2) };
    let seen = run_node(world, 1, 2, config, |machine| machine, client);
    assert!(seen.failed.get().is_none(), "{:?}", seen.failed.get());
}

fn read<A: Decodable>(header: Header, response: Bytes) -> A {
    client::read_response(header, response).unwrap()
}

/// The last version of Fetch that names topics in the old form.
const FETCH: i16 = 11;

fn fetch(topic: &str, partitions: i32, wait_ms: i32) -> FetchRequest {
    let parts = (0..partitions).map(|number| {
        let part = fetch_request::FetchPartition::default().with_partition(number);
        part.with_partition_max_bytes(1 << 20)
    });
    let topic = fetch_request::FetchTopic::default().with_topic(name(topic)).with_partitions(parts.collect());
    let request = FetchRequest::default().with_max_wait_ms(wait_ms).with_min_bytes(1).with_max_bytes(1 << 20);
    request.with_topics(vec![topic])
}

#[test]
fn both_protocols_read_and_write_the_same_log() {
    on_a_node(|backend| async move {
        let native = NativeClient::connect(&backend, 0).await;
        let kafka = KafkaClient::connect(&backend).await;
        let raft_group = native.create("faces", 1).await[0];
        let native = NativeClient::connect(&backend, 0).await;
        let owner = match native.produce(raft_group, &["native"]).await {
            Ok(_) => native,
            Err(_) => {
                let other = NativeClient::connect(&backend, 1).await;
                other.produce(raft_group, &["native"]).await.unwrap();
                other
            }
        };
        kafka.send(produce("faces", 0, -1, 1, "kafka")).await;
        let response: ProduceResponse =
            read(Header { api: Api::Produce, version: 12, correlation: 1 }, kafka.response().await.unwrap());
        assert_eq!(response.responses[0].partition_responses[0].base_offset, 1);
        let request = fetch("faces", 1, 0);
        let fetched: FetchResponse = kafka.call_version(Api::Fetch, FETCH, &request).await;
        let records = fetched.responses[0].partitions[0].records.clone().unwrap();
        assert_eq!(values_of(&records), [(0, "native".to_owned()), (1, "kafka".to_owned())]);
        let request = flumen_wire::FetchRequest {
            group: raft_group,
            offset: flumen_model::Offset(0),
            bytes_max: 1 << 20,
            wait_ms: 0,
            bytes_min: 0,
        };
        assert_eq!(owner.call(&request).await.unwrap().batches, records);
    });
}

#[test]
fn responses_to_appends_on_all_cores_keep_the_request_order() {
    on_a_node(|backend| async move {
        let client = KafkaClient::connect(&backend).await;
        assert_eq!(client.partitions("orders").await, 4, "auto-created");
        let burst: Vec<u8> =
            (0..400).flat_map(|number| produce("orders", number / 10 % 4, -1, number, "v")).collect();
        client.send(burst).await;
        for number in 0..400 {
            let header = Header { api: Api::Produce, version: 12, correlation: number };
            let response: ProduceResponse = read(header, client.response().await.unwrap());
            let part = &response.responses[0].partition_responses[0];
            assert_eq!((part.error_code, part.base_offset), (0, i64::from(number / 40 * 10 + number % 10)));
        }
    });
}

#[test]
fn a_connection_that_moves_to_the_owning_core_takes_its_requests_along() {
    on_a_node(|backend| async move {
        let client = KafkaClient::connect(&backend).await;
        assert_eq!(client.partitions("moved").await, 4);
        // Long enough runs for one partition that the connection moves in the middle of them.
        for partition in 0..4 {
            client
                .send((0..200).flat_map(|number| produce("moved", partition, -1, number, "v")).collect())
                .await;
            for number in 0..200 {
                let header = Header { api: Api::Produce, version: 12, correlation: number };
                let response: ProduceResponse =
                    read(header, client.response().await.expect("it is not lost"));
                let part = &response.responses[0].partition_responses[0];
                assert_eq!((part.error_code, part.base_offset), (0, i64::from(number)));
            }
        }
    });
}

#[test]
fn read_ahead_from_disk_returns_the_next_records() {
    const RECORDS: i64 = 400;
    on_a_node(|backend| async move {
        let client = KafkaClient::connect(&backend).await;
        client.partitions("stored").await;
        // A few times what memory keeps.
        let value = |partition: i32, number: i64| format!("{partition} {number} {}", "x".repeat(4000));
        for number in 0..RECORDS {
            for partition in 0..2 {
                client.send(produce("stored", partition, -1, 1, &value(partition, number))).await;
                client.response().await.unwrap();
            }
        }
        let mut next = [0, 0];
        while next != [RECORDS; 2] {
            let mut request = fetch("stored", 2, 0);
            for part in &mut request.topics[0].partitions {
                part.fetch_offset = next[part.partition as usize];
                part.partition_max_bytes = 20_000;
            }
            let fetched: FetchResponse = client.call_version(Api::Fetch, FETCH, &request).await;
            let before = next;
            for part in &fetched.responses[0].partitions {
                assert_eq!(part.error_code, 0);
                let next = &mut next[part.partition_index as usize];
                for (offset, found) in values_of(part.records.as_ref().unwrap()) {
                    assert_eq!((offset, found), (*next as u64, value(part.partition_index, *next)));
                    *next += 1;
                }
            }
            assert_ne!(next, before, "a fetch always makes progress");
        }
    });
}

#[test]
fn each_listener_advertises_its_own_address() {
    on_a_node(|backend| async move {
        for (address, told) in [(KAFKA, ("127.0.0.1", 9092)), (OUTSIDE, ("logs.example.net", 19092))] {
            let client = KafkaClient::connect_to(&backend, address.parse().unwrap()).await.unwrap();
            let request = MetadataRequest::default().with_topics(Some(Vec::new()));
            let response: MetadataResponse = client.call(Api::Metadata, &request).await;
            let brokers: Vec<_> =
                response.brokers.iter().map(|broker| (broker.host.as_str(), broker.port)).collect();
            assert_eq!(brokers, [told]);
        }
    });
}

#[test]
fn a_commit_for_an_unknown_group_gets_the_error_code_of_its_version() {
    on_a_node(|backend| async move {
        let client = KafkaClient::connect(&backend).await;
        client.partitions("read").await;
        for (version, code) in [(8, 22), (9, 69)] {
            let part =
                offset_commit_request::OffsetCommitRequestPartition::default().with_committed_offset(0);
            let topic = offset_commit_request::OffsetCommitRequestTopic::default().with_name(name("read"));
            let request = OffsetCommitRequest::default()
                .with_group_id(GroupId(text("nobody")))
                .with_generation_id_or_member_epoch(3)
                .with_member_id(text("someone"))
                .with_topics(vec![topic.with_partitions(vec![part])]);
            let response: OffsetCommitResponse =
                client.call_version(Api::OffsetCommit, version, &request).await;
            assert_eq!(response.topics[0].partitions[0].error_code, code, "version {version}");
        }
    });
}

#[test]
fn acks_0_has_no_response_and_a_failure_closes_the_connection() {
    on_a_node(|backend| async move {
        let client = KafkaClient::connect(&backend).await;
        client.partitions("quiet").await;
        client.send(produce("quiet", 0, 0, 7, "unheard")).await;
        assert_eq!(client.partitions("quiet").await, 4, "the next answer is that of the next request");
        client.send(produce("quiet", 99, 0, 8, "nowhere")).await;
        assert_eq!(client.response().await, None);
    });
}

#[test]
fn a_fetch_over_all_cores_wakes_for_a_record_on_any() {
    on_a_node(|backend| async move {
        let reader = KafkaClient::connect(&backend).await;
        let writer = KafkaClient::connect(&backend).await;
        reader.partitions("news").await;
        for partition in 0..4 {
            let mut request = fetch("news", 4, 60_000);
            request.topics[0].partitions.iter_mut().for_each(|part| {
                part.fetch_offset = i64::from(part.partition < partition);
            });
            let began = backend.now();
            let writes = async {
                backend.sleep(SECOND).await;
                writer.send(produce("news", partition, -1, 1, "now")).await;
                writer.response().await.unwrap();
            };
            let (fetched, ()) =
                join2(reader.call_version::<FetchResponse>(Api::Fetch, FETCH, &request), writes).await;
            let took = backend.now().since(began);
            assert!((SECOND..2 * SECOND).contains(&took), "{took:?}");
            let parts = &fetched.responses[0].partitions;
            let with_records =
                parts.iter().filter(|part| part.records.as_ref().is_some_and(|r| !r.is_empty()));
            assert_eq!(with_records.map(|part| part.partition_index).collect::<Vec<_>>(), [partition]);
        }
    });
}

#[test]
fn a_fetch_that_names_all_it_wants_needs_no_session() {
    on_a_node(|backend| async move {
        let client = KafkaClient::connect(&backend).await;
        client.partitions("whole").await;
        for (id, epoch, error) in [(0, 0, 0), (0, -1, 0), (-1, -1, 0), (7, 0, 0), (7, -1, 0), (7, 1, 70)] {
            let request = fetch("whole", 1, 0);
            let request = request.with_session_id(id).with_session_epoch(epoch);
            let fetched: FetchResponse = client.call_version(Api::Fetch, FETCH, &request).await;
            let seen = (fetched.error_code, fetched.responses.len(), fetched.session_id != 0);
            assert_eq!(seen, (error, usize::from(error == 0), epoch == 0), "session {id}, epoch {epoch}");
        }
    });
}

#[test]
fn an_incremental_fetch_session_sends_only_changes_on_any_core() {
    on_a_node(|backend| async move {
        // Partitions on the other core make the connection migrate, with its session.
        for partition in 0..4 {
            let client = KafkaClient::connect(&backend).await;
            client.partitions("session").await;
            let mut wanted = fetch("session", 4, 0);
            wanted.session_epoch = 0;
            wanted.topics[0].partitions.retain(|part| part.partition == partition);
            let first: FetchResponse = client.call_version(Api::Fetch, FETCH, &wanted).await;
            let session = first.session_id;
            let mut epochs = 1..;
            assert_eq!((first.responses.len(), session != 0), (1, true));
            let mut go_on = |topics| {
                let request = FetchRequest::default().with_min_bytes(1).with_max_bytes(1 << 20);
                request
                    .with_session_id(session)
                    .with_session_epoch(epochs.next().unwrap())
                    .with_topics(topics)
            };
            for number in 0..40 {
                client.send(produce("session", partition, -1, 1, "v")).await;
                client.response().await.unwrap();
                let news: FetchResponse = client.call_version(Api::Fetch, FETCH, &go_on(Vec::new())).await;
                assert_eq!((news.error_code, news.session_id), (0, session));
                let part = &news.responses[0].partitions[0];
                let offset = values_of(part.records.as_ref().unwrap())[0].0;
                assert_eq!((part.partition_index, offset), (partition, number));
                wanted.topics[0].partitions[0].fetch_offset = number as i64 + 1;
                let news: FetchResponse =
                    client.call_version(Api::Fetch, FETCH, &go_on(wanted.topics.clone())).await;
                assert_eq!((news.error_code, news.responses.len()), (0, 0), "there is nothing new");
            }
        }
    });
}

#[test]
fn the_ends_of_leader_epochs_are_found_after_a_restart() {
    let world = MemWorld::new();
    for life in 0..2_i64 {
        on_a_node_of(&world, move |backend| async move {
            let client = KafkaClient::connect(&backend).await;
            let wanted = metadata_request::MetadataRequestTopic::default().with_name(Some(name("epochs")));
            let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
            let metadata: MetadataResponse = client.call(Api::Metadata, &request).await;
            let epoch = metadata.topics[0].partitions[0].leader_epoch;
            for _ in 0..3 {
                client.send(produce("epochs", 0, -1, 1, "v")).await;
                client.response().await.unwrap();
            }
            let end_of = async |asked: i32| {
                let part = offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
                let part = part.with_current_leader_epoch(epoch).with_leader_epoch(asked);
                let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default();
                let topic = topic.with_topic(name("epochs")).with_partitions(vec![part]);
                let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
                let response: OffsetForLeaderEpochResponse =
                    client.call(Api::OffsetForLeaderEpoch, &request).await;
                let part = &response.topics[0].partitions[0];
                assert_eq!(part.error_code, 0);
                (part.leader_epoch, part.end_offset)
            };
            assert_eq!(end_of(epoch).await, (epoch, 3 * (life + 1)));
            assert_eq!(end_of(epoch + 1).await, (-1, -1), "there never was one");
            if life > 0 {
                assert_eq!(end_of(epoch - 1).await, (epoch - 1, 3), "the log end before the restart");
            }
            assert_eq!(end_of(0).await, (0, 0), "everything is later");
        });
    }
}

#[test]
fn a_large_request_that_stalls_does_not_block_others_for_long() {
    on_a_node(|backend| async move {
        // Connections go to the two cores by turns: the first and the third share one, and its memory.
        let liar = KafkaClient::connect(&backend).await;
        let _other = KafkaClient::connect(&backend).await;
        let client = KafkaClient::connect(&backend).await;
        assert_eq!(client.partitions("large").await, 4);
        let announced = [&(1_900_000_u32).to_be_bytes()[..], &[0; 100_000]].concat();
        liar.send(announced).await;
        backend.sleep(SECOND).await;
        client.send(produce("large", 0, -1, 1, &"x".repeat(300_000))).await;
        let response = timeout(&backend, 10 * SECOND, client.response()).await.expect("it has its turn");
        let header = Header { api: Api::Produce, version: 12, correlation: 1 };
        let response: ProduceResponse = read(header, response.unwrap());
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        assert_eq!(liar.response().await, None);
    });
}

#[test]
fn topics_are_described_page_by_page() {
    on_a_node(|backend| async move {
        let client = KafkaClient::connect(&backend).await;
        for topic in ["a", "b", "c"] {
            assert_eq!(client.partitions(topic).await, 4);
        }
        let mut seen = Vec::new();
        let mut cursor = None;
        loop {
            let request = DescribeTopicPartitionsRequest::default().with_response_partition_limit(5);
            let request = request.with_cursor(cursor.take());
            let page: DescribeTopicPartitionsResponse =
                client.call(Api::DescribeTopicPartitions, &request).await;
            for topic in &page.topics {
                let topic_name = topic.name.as_ref().unwrap().to_string();
                seen.extend(topic.partitions.iter().map(|part| (topic_name.clone(), part.partition_index)));
            }
            let Some(next) = page.next_cursor else { break };
            cursor = Some(
                describe_topic_partitions_request::Cursor::default()
                    .with_topic_name(next.topic_name)
                    .with_partition_index(next.partition_index),
            );
        }
        let all =
            ["a", "b", "c"].into_iter().flat_map(|topic| (0..4).map(move |part| (topic.to_owned(), part)));
        assert_eq!(seen, all.collect::<Vec<_>>());
    });
}

#[test]
fn a_manual_assignment_must_match_the_placement_and_name_each_topic_once() {
    use create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
    use create_topics_request::{CreatableReplicaAssignment, CreatableTopic};

    on_a_node(|backend| async move {
        let client = KafkaClient::connect(&backend).await;
        let topic = |topic, brokers: &[i32]| {
            let assignments = brokers.iter().zip(0..).map(|(broker, number)| {
                CreatableReplicaAssignment::default()
                    .with_partition_index(number)
                    .with_broker_ids(vec![BrokerId(*broker)])
            });
            CreatableTopic::default()
                .with_name(name(topic))
                .with_num_partitions(-1)
                .with_replication_factor(-1)
                .with_assignments(assignments.collect())
        };
        let topics = vec![
            topic("here", &[1, 1]),
            topic("elsewhere", &[1, 2]),
            topic("twice", &[1]),
            topic("twice", &[1]),
        ];
        let created: CreateTopicsResponse =
            client.call(Api::CreateTopics, &CreateTopicsRequest::default().with_topics(topics)).await;
        let told =
            created.topics.iter().map(|topic| (topic.name.as_str(), topic.error_code, topic.num_partitions));
        assert_eq!(
            told.collect::<Vec<_>>(),
            [
                ("here", 0, 2),
                ("elsewhere", codes::INVALID_REPLICA_ASSIGNMENT, -1),
                ("twice", codes::INVALID_REQUEST, -1),
            ]
        );

        let mut grown = Vec::new();
        for (count, broker) in [(4, 1), (3, 2), (3, 1)] {
            let assignment = CreatePartitionsAssignment::default().with_broker_ids(vec![BrokerId(broker)]);
            let topic = CreatePartitionsTopic::default().with_name(name("here")).with_count(count);
            let topic = topic.with_assignments(Some(vec![assignment]));
            let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
            let response: CreatePartitionsResponse = client.call(Api::CreatePartitions, &request).await;
            grown.push(response.results[0].error_code);
        }
        assert_eq!(grown, [codes::INVALID_REPLICA_ASSIGNMENT, codes::INVALID_REPLICA_ASSIGNMENT, 0]);
        assert_eq!(client.partitions("here").await, 3);
    });
}

#[test]
fn a_newer_api_versions_request_gets_a_version_0_response_and_the_connection_stays_open() {
    on_a_node(|backend| async move {
        let client = KafkaClient::connect(&backend).await;
        let header = Header { api: Api::ApiVersions, version: newest(Api::ApiVersions), correlation: 5 };
        let mut newer = frame(header, &example(header));
        newer[6..8].copy_from_slice(&99_i16.to_be_bytes());
        client.send(newer).await;
        let header = Header { api: Api::ApiVersions, version: 0, correlation: 5 };
        let response: ApiVersionsResponse = read(header, client.response().await.unwrap());
        // A node without security omits AlterUserScramCredentials.
        assert_eq!((response.error_code, response.api_keys.len()), (35, APIS.len() - 1));
        client.partitions("alive").await;
    });
}

#[test]
fn every_api_responds_in_every_version() {
    on_a_node(|backend| async move {
        for row in APIS {
            for version in row.versions.clone() {
                let client = KafkaClient::connect(&backend).await;
                let header = Header { api: row.api, version, correlation: 77 };
                client.send(frame(header, &example(header))).await;
                let response =
                    timeout(&backend, 90 * SECOND, client.response()).await.expect("it is answered in time");
                let mut response = response.unwrap_or_else(|| panic!("{header:?} ended the connection"));
                assert_eq!(response.get_i32(), 77, "{header:?}");
            }
        }
    });
}

#[test]
fn truncated_or_mutated_requests_do_not_affect_other_clients() {
    on_a_node(|backend| async move {
        let bystander = KafkaClient::connect(&backend).await;
        for row in APIS {
            let header = Header { api: row.api, version: newest(row.api), correlation: 1 };
            let whole = frame(header, &example(header));
            for at in 4..whole.len() {
                let mut cut = whole[..at].to_vec();
                cut[..4].copy_from_slice(&(at as u32 - 4).to_be_bytes());
                let mut flipped = whole.clone();
                flipped[at] ^= 0xff;
                for bytes in [cut, flipped] {
                    let client = KafkaClient::connect(&backend).await;
                    client.send(bytes).await;
                    let _ = client.stream.shutdown(std::net::Shutdown::Write);
                    // Expect a response or a close, with a timeout because some requests are long polls.
                    let _ = timeout(&backend, SECOND, client.response()).await;
                }
            }
            assert_eq!(bystander.partitions("served").await, 4, "after {}", row.name);
        }
    });
}
