//! Tests of native consumer group members against a real node: each record is processed once while members
//! join and leave.

use crate::common::{ChildGuard, Node, assert_output, collect, node, numbers, send_signal, sorted, until};
use flumen_client::blocking::{Client, Subscriber};
use flumen_client::{GroupSettings, Settings, SubscriberSettings};
use futures_lite::StreamExt;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message};
use std::process::Stdio;
use std::time::Duration;

const MOMENT: Duration = Duration::from_millis(5);

fn member(node: &Node, auto_commit: bool) -> Subscriber {
    let client = Client::new(&node.addr.to_string(), Settings { seed: 1, ..Settings::default() });
    client.consumer_group("g", &["t"], GroupSettings { auto_commit, ..GroupSettings::default() }).unwrap()
}

fn number(value: &[u8]) -> u32 {
    std::str::from_utf8(value).unwrap().parse().unwrap()
}

fn next(member: &mut Subscriber) -> Option<u32> {
    member.next(Some(MOMENT)).unwrap().map(|record| number(&record.value.unwrap()))
}

/// Produces numbers across all partitions.
fn produce(node: &Node, from: u32, to: u32) {
    node.produce(
        &["t", "-K", ":"],
        &(from..=to).map(|number| format!("{number}:{number}\n")).collect::<String>(),
    );
}

/// Polls the members slowly until each has `each` partitions.
fn share(members: &mut [Subscriber], each: usize, read: &mut Vec<u32>) {
    until("the partitions are shared", || {
        read.extend(members.iter_mut().filter_map(next));
        members.iter_mut().all(|member| member.positions().len() == each)
    });
}

#[test]
fn each_record_is_read_once_while_members_join_and_leave_the_topic_grows_and_the_node_is_killed() {
    let (_directory, node) = node();
    let mut members = vec![member(&node, true)];
    let mut read = Vec::new();
    assert_eq!(members[0].next(Some(40 * MOMENT)).unwrap(), None, "it waits for its topic");
    node.ok(&["topic", "create", "t", "-p", "4"]);
    produce(&node, 1, 5000);
    share(&mut members, 4, &mut read);
    members.push(member(&node, true));
    share(&mut members, 2, &mut read);
    let data = node.data.clone();
    let address = node.addr.to_string();
    node.kill();
    let node = Node::start_at(&data, &address);
    node.ok(&["topic", "alter", "t", "-p", "6"]);
    produce(&node, 5001, 6000);
    share(&mut members, 3, &mut read);
    // The first member gets its partitions back, and must not resume from its own stale positions.
    members.pop().unwrap().commit().unwrap();
    until("it has left", || node.json(&["group", "list"])["details"][0]["members"] == 1);
    until("everything is read and committed", || {
        read.extend(std::iter::from_fn(|| next(&mut members[0])));
        read.len() >= 6000 && node.json(&["group", "describe", "g"])["lag_records"] == 0
    });
    read.sort_unstable();
    assert!(read.into_iter().eq(1..=6000));
    node.ok(&["topic", "delete", "t"]);
    node.ok(&["topic", "create", "t"]);
    produce(&node, 7, 7);
    until("the new topic of that name is read", || {
        members[0].next(Some(MOMENT)).is_ok_and(|record| record.is_some())
    });
}

#[test]
fn an_unprocessed_record_goes_to_the_next_member() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    produce(&node, 1, 1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = flumen_client::Client::new(&node.addr.to_string(), Settings::default());
        client.ping().await.unwrap();
        let mut first = client.consumer_group("g", &["t"], GroupSettings::default()).unwrap();
        assert_eq!((&mut first).take(1).count().await, 1);
        // It processes the record for longer than the commit interval, and then fails.
        tokio::time::sleep(Duration::from_millis(2500)).await;
    });
    let mut second = member(&node, false);
    assert!(second.next(Some(Duration::from_secs(30))).unwrap().is_some(), "within less than a session");
    assert_eq!(second.next(Some(Duration::from_millis(2500))).unwrap(), None);
    drop(second);
    for wanted in ["1\n", ""] {
        assert_eq!(node.ok(&["consume", "t", "-g", "g", "--from-beginning", "-e"]), wanted);
    }
}

#[test]
fn kafka_consumers_and_the_command_line_share_one_group() {
    for protocol in ["classic", "consumer"] {
        let (_directory, node) = node();
        node.ok(&["topic", "create", "t", "-p", "4"]);
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", node.kafka()).set("group.id", "g").set("group.protocol", protocol);
        let kafka: BaseConsumer = config.set("auto.offset.reset", "earliest").create().unwrap();
        kafka.subscribe(&["t"]).unwrap();
        let has = |count| {
            until("the Kafka consumer has its assignment", || {
                kafka.poll(MOMENT).is_none() && kafka.assignment().unwrap().count() == count
            })
        };
        has(4);
        let mut own = ChildGuard(
            node.command(&["consume", "t", "-g", "g", "-o", "start"]).stdout(Stdio::piped()).spawn().unwrap(),
        );
        let printed = collect(own.0.stdout.take().unwrap());
        has(2);
        produce(&node, 1, 400);
        let mut read = String::new();
        until("all is read", || {
            read.extend(
                std::iter::from_fn(|| kafka.poll(MOMENT))
                    .map(|one| format!("{}\n", number(one.unwrap().payload().unwrap()))),
            );
            let group = node.json(&["group", "describe", "g"]);
            group["lag_records"] == 0 && group["offsets"].as_array().unwrap().len() == 4
        });
        assert_output(&node.run(&["group", "reset", "g", "--to", "start"]), 64, "2 readers");
        send_signal(own.0.id(), "TERM");
        assert_eq!(sorted(&(printed.join().unwrap() + &read)), sorted(&numbers(1, 400)));
    }
}

#[test]
fn a_second_consumer_of_a_subscription_is_warned_and_offsets_cannot_be_reset_under_the_first() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    let first = ChildGuard(
        node.command(&["consume", "t", "--subscription", "s"]).stdout(Stdio::null()).spawn().unwrap(),
    );
    until("it reads", || node.json(&["group", "list"])["details"][0]["readers"] == 1);
    produce(&node, 1, 1);
    assert_output(&node.run(&["consume", "t", "--subscription", "s", "-e"]), 0, "another consumer");
    assert_output(&node.run(&["group", "reset", "s", "--to", "start"]), 64, "running");
    assert_output(&node.run(&["group", "delete", "s"]), 64, "running");
    drop(first);
    node.ok(&["group", "delete", "s"]);
}

#[test]
fn an_unreachable_address_is_reported_and_fails_a_ping() {
    let (_directory, node) = node();
    let client = Client::new(&node.addr.to_string(), Settings::default());
    node.kill();
    assert!(client.ping().is_err());
    let mut subscriber = client.subscriber(SubscriberSettings::default()).unwrap();
    subscriber.add_topic("t");
    until("it says so", || next(&mut subscriber).is_none() && subscriber.connection_error().is_some());
    assert_ne!(Settings::default().seed, Settings::default().seed);
}

/// Both cases wait out the 45 s session timeout, which cannot be lowered, so they share one test thread.
#[test]
#[ignore = "slow"]
fn slow_members_outlast_the_session_timeout() {
    std::thread::scope(|scope| {
        scope.spawn(crate::consume::a_member_whose_output_blocks_beyond_the_session_timeout_stays_and_prints_each_record_once);
        a_blocking_member_keeps_its_partitions_when_a_record_takes_over_half_the_session_timeout();
    });
}

fn a_blocking_member_keeps_its_partitions_when_a_record_takes_over_half_the_session_timeout() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    produce(&node, 1, 3);
    let mut slow = member(&node, false);
    until("it reads", || next(&mut slow) == Some(1));
    for wanted in [2, 3] {
        std::thread::sleep(Duration::from_secs(26));
        assert_eq!(next(&mut slow), Some(wanted));
    }
    slow.commit().unwrap();
    assert_eq!(node.json(&["group", "describe", "g"])["lag_records"], 0);
}

#[test]
fn a_client_logs_once_that_it_waits_for_a_node() {
    let (directory, node) = node();
    let address = node.addr.to_string();
    let log = directory.path().join("log");
    // This also collects the events of other tests in this binary, so the lines are filtered by address.
    tracing_subscriber::fmt().with_writer(std::fs::File::create(&log).unwrap()).init();
    let mut waiting = member(&node, false);
    node.kill();
    assert_eq!(waiting.next(Some(Duration::from_secs(1))).unwrap(), None);
    let log = std::fs::read_to_string(log).unwrap();
    let own =
        log.lines().filter(|line| line.contains("connection to a node failed") && line.contains(&address));
    assert_eq!(own.count(), 1, "{log}");
}
