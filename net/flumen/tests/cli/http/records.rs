//! Tests of the console's record pages, with the logs on which other consoles have hung or shown nothing.

use super::health::page;
use super::{http_of, http_request};
use crate::common::{Node, start_command_with};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::Value;
use std::time::Duration;

fn with_topic(flags: &[&str], test: impl FnOnce(&Node)) {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(directory.path(), 2, &["http=127.0.0.1:0"]);
    node.ok(&[&["topic", "create", "t"], flags].concat());
    test(&node);
}

/// The values on all pages, and whether a scan reached its limit.
fn values(node: &Node, query: &str) -> (Vec<String>, bool) {
    let mut values = Vec::new();
    let mut cursor = String::new();
    let mut is_limited = false;
    // On a busy machine, the time limit can end a page after one record.
    for _ in 0..500 {
        let (_, body) =
            http_request(http_of(node), &format!("GET /console/api/records?name=t&{query}&{cursor}"));
        let page: Value = serde_json::from_str(&body).expect(&body);
        assert_eq!(page["notes"], Value::Array(Vec::new()));
        values.extend(
            page["records"]
                .as_array()
                .unwrap()
                .iter()
                .map(|row| row["value"]["text"].as_str().unwrap().to_owned()),
        );
        is_limited |= page["is_limited"] == true;
        let (more, next) =
            if page["is_newest_first"] == true { ("older", "before") } else { ("newer", "cursor") };
        if page[more] == 0 {
            return (values, is_limited);
        }
        cursor = serde_urlencoded::to_string([(next, page[next].to_string())]).unwrap();
    }
    panic!("the pages do not end");
}

#[test]
fn pages_have_each_record_once_and_the_newest_reach_across_compacted_gaps() {
    with_topic(&["--partitions", "3", "--compact"], |node| {
        let produce =
            |lines: String| node.produce(&["t", "--key-separator", ":", "--compression", "zstd"], &lines);
        produce((0..170).map(|number| format!("{number}:{number:03}\n")).collect());
        let mut all = values(node, "from=-1h").0;
        all.sort();
        assert_eq!(all, Vec::from_iter((0..170).map(|number| format!("{number:03}"))));
        produce((0..60_000).map(|number| format!("{}:new\n", number % 9)).collect());
        node.ok(&["topic", "compact", "t"]);
        let newest = values(node, "from=newest").0;
        assert_eq!((newest.len(), newest.iter().take_while(|value| *value == "new").count()), (170, 9));
        assert_eq!(
            [values(node, "from=newest&key=17").0, values(node, "from=999999").0],
            [vec!["017"], vec![]]
        );
    });
}

#[test]
fn markers_and_aborted_and_open_transactions_are_skipped() {
    with_topic(&[], |node| {
        let wait = Duration::from_secs(60);
        let producer: BaseProducer = rdkafka::ClientConfig::new()
            .set("bootstrap.servers", node.kafka())
            .set("transactional.id", "a")
            .create()
            .unwrap();
        producer.init_transactions(wait).unwrap();
        for value in ["first", "aborted", "second", "open"] {
            producer.begin_transaction().unwrap();
            producer.send(BaseRecord::to("t").key("k").payload(value)).unwrap();
            producer.flush(wait).unwrap();
            match value {
                "open" => {}
                "aborted" => producer.abort_transaction(wait).unwrap(),
                _ => producer.commit_transaction(wait).unwrap(),
            }
        }
        assert_eq!(
            [values(node, "from=oldest").0, values(node, "from=newest").0],
            [["first", "second"], ["second", "first"]]
        );
    });
}

#[test]
fn a_search_stops_at_its_limit_and_continues_and_large_values_are_cut() {
    with_topic(&[], |node| {
        let lines = format!("other:{}\n", "€".repeat(170_000)).repeat(150) + "needle:found\n";
        node.produce(&["t", "--key-separator", ":", "--compression", "lz4"], &lines);
        assert_eq!(values(node, "from=oldest&key=needle"), (vec!["found".to_owned()], true));
        assert_eq!(values(node, "from=oldest&text=FOUND"), (vec!["found".to_owned()], true));
        assert_eq!(values(node, "from=newest&text=€€".replace("€", "%E2%82%AC").as_str()).0.len(), 150);
        assert_eq!(
            http_request(http_of(node), "GET /console/api/value?name=t&partition=0&offset=3").1,
            "€".repeat(170_000)
        );
        assert_eq!(values(node, "from=149").0, ["€".repeat(2730).as_str(), "found"]);
        node.produce(&["t", "--key-separator", ":", "--compression", "lz4"], &lines);
        assert_eq!(values(node, "from=newest&text=eedl"), (vec!["found".to_owned(); 2], true));
        for bad in ["from=soon", "from=0&partition=-1", "from=0&cursor=x", "from=0&name=u"] {
            assert_eq!(
                http_request(http_of(node), &format!("GET /console/api/records?name=t&{bad}")).0,
                400,
                "{bad}"
            );
        }
    });
}

#[test]
fn the_form_accepts_what_the_console_prints() {
    with_topic(&[], |node| {
        node.produce(&["t", "--key-separator", ":"], &("k:old\n".repeat(1150) + "\0z:binary\n"));
        for query in [
            "from=1,150",
            "from=+1150+&partition=+0+",
            "from=1150&partition=all",
            "from=0&key=007A",
            "from=+&key=hex+007a",
        ] {
            assert_eq!(values(node, query).0, ["binary"], "{query}");
        }
        assert_eq!(values(node, "from=0&key=6b").0, [""; 0], "a text key is not shown in hexadecimal");
        assert_eq!(http_request(http_of(node), "GET /console/api/records?name=t&from=1,5").0, 400);
    });
}

#[test]
fn the_consoles_connections_are_hidden_again_after_it_has_read_records() {
    with_topic(&[], |node| {
        node.produce(&["t"], "record\n");
        assert_eq!(values(node, "from=0").0, ["record"]);
        assert!(!node.ok(&["client", "list"]).contains("flumen-monitor"));
    });
}

#[test]
fn a_search_reaches_every_partition_and_ignores_case_outside_ascii() {
    with_topic(&["--partitions", "300"], |node| {
        for partition in ["90", "256", "299"] {
            node.produce(&["t", "--partition", partition], "Müller\n");
        }
        let mut partitions = Vec::new();
        let mut next = Some(0);
        while let Some(first) = next {
            let page = page(node, &format!("records?name=t&from=0&text=M%C3%9CLLER&first_partition={first}"));
            partitions.extend(page["records"].as_array().unwrap().iter().map(|row| row["partition"].clone()));
            next = page["next_partition"].as_u64();
        }
        assert_eq!(partitions, [90, 256, 299]);
    });
}

#[test]
fn a_time_without_a_zone_is_in_utc_whatever_the_zone_of_the_node() {
    /// 2026-01-01T00:00Z.
    const MIDNIGHT_MS: i64 = 1_767_225_600_000;
    let directory = tempfile::tempdir().unwrap();
    let mut command = start_command_with(directory.path(), "127.0.0.1:0", 1, &["http=127.0.0.1:0"]);
    command.env("TZ", "EST5");
    let node = Node::try_run(command, directory.path()).unwrap();
    node.ok(&["topic", "create", "t", "--set", "retention.ms=-1"]);
    let producer: BaseProducer =
        rdkafka::ClientConfig::new().set("bootstrap.servers", node.kafka()).create().unwrap();
    for hour in 0..24 {
        let value = hour.to_string();
        let record = BaseRecord::to("t").key("k").payload(&value);
        producer.send(record.timestamp(MIDNIGHT_MS + hour * 3_600_000)).unwrap();
    }
    producer.flush(Duration::from_secs(60)).unwrap();
    assert_eq!(values(&node, "from=2026-01-01T10:00:00").0[0], "10");
    assert_eq!(values(&node, "from=2026-01-01T10:00:00-02:00").0[0], "12");
}

#[test]
fn a_search_finds_text_that_json_has_escaped_and_counts_the_bytes_that_it_scans() {
    with_topic(&[], |node| {
        let saved = [r#""Z\u00fcrich""#, r#""\ud83d\ude00 a\/b \u003c""#];
        node.produce(&["t"], &format!("{}\n{}\n{}", saved[0], saved[1], "other\n".repeat(100)));
        for (text, found) in [("ZÜRICH", saved[0]), ("😀 a/b <", saved[1])] {
            let query = serde_urlencoded::to_string([("from", "oldest"), ("text", text)]).unwrap();
            assert_eq!(values(node, &query).0, [found]);
        }
        let (_, body) = http_request(http_of(node), "GET /console/api/records?name=t&from=oldest");
        assert!(serde_json::from_str::<Value>(&body).unwrap()["scanned_bytes"].as_u64() > Some(0));
    });
}
