//! Tests of usability: flags from other tools, and input files that other programs have saved.

use crate::common::{FLUMEN, Node, assert_output, feed, flumen, node, numbers, output_text};
use flumen_client::blocking::Client;
use flumen_client::model::UnixMillis;
use flumen_client::{NewRecord, ProducerSettings, Settings};
use std::process::Command;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_windows_file_loses_its_bom_and_crs_with_one_note() {
    let (_directory, node) = node();
    node.ok(&words("topics create t"));
    let written = node
        .feed(&words(r"produce t --file - -K \t -k none -H a=b -Z"), b"\xef\xbb\xbfk\tv\r\nl\t\r\nx\ry\r\n");
    assert_output(&written, 0, "line 1 had a byte order mark and a carriage return removed");
    assert_eq!(output_text(&written).matches("removed").count(), 1);
    assert_eq!(
        node.ok(&words(r"consume t --from-beginning -e -f %t%p%o\t%k|%v|%h%%\n")),
        "t00\tk|v|a=b%\nt01\tl||a=b%\nt02\tnone|x\ry|a=b%\n"
    );
    assert!(node.json(&words("consume t -o 1 -n 1"))["value"].is_null());
}

#[test]
fn only_input_with_a_utf_16_mark_is_converted_unless_it_is_raw() {
    let (_directory, node) = node();
    node.ok(&words("topics create t"));
    let marked = b"\xff\xfe\x0a\x4e\r\0\n\0";
    assert_output(&node.feed(&words("produce t"), marked), 0, "1 record");
    assert_output(&node.feed(&words("produce t --raw"), marked), 0, "3 records");
    assert_output(&node.feed(&words("produce t"), b"a\0\xff\n"), 0, "1 record");
    let unpaired = node.feed(&words("produce t"), b"\xfe\xff\0b\0\n\0c\xd8\0\0\n");
    assert_output(&unpaired, 64, "after line 1: it starts with a UTF-16 byte order mark");
    let stored = node.run(&words("consume t --from-beginning -e")).stdout;
    assert_eq!(stored, ["上\n".as_bytes(), marked, b"\na\0\xff\nb\n"].concat());
}

#[test]
fn a_line_that_is_too_large_is_reported_and_stops_the_command_or_is_skipped() {
    let (_directory, node) = node();
    for (topic, limit, bytes) in [("a", "1048588", 3 << 20), ("b", "1048588", 1_048_570), ("c", "2KB", 2000)]
    {
        node.ok(&["topic", "create", topic, "-c", &format!("max.message.bytes={limit}")]);
        let text = format!("{}{}\n1000\n", numbers(1, 999), "x".repeat(bytes));
        let file = node.data.with_file_name("lines");
        std::fs::write(&file, text).unwrap();
        let produce = ["produce", topic, "--file", file.to_str().unwrap(), "--skip-too-large"];
        assert_output(&node.run(&produce[..4]), 64, "line 1000");
        assert_output(&node.run(&produce), 0, "1 skipped");
        assert_eq!(node.ok(&["consume", topic, "-o", "earliest", "-e"]), numbers(1, 999) + &numbers(1, 1000));
    }
}

#[test]
fn the_nodes_batch_limit_applies_to_a_topic_without_its_own() {
    for (settings, bytes) in [(&[][..], 1_500_000), (&["limits.batch_bytes_max=64KiB"], 70_000)] {
        let directory = tempfile::tempdir().unwrap();
        let node = Node::start_with(&directory.path().join("data"), 1, settings);
        let file = directory.path().join("f");
        node.ok(&words("topic create t"));
        std::fs::write(&file, format!("{}{}\n{}", numbers(1, 3), "x".repeat(bytes), numbers(4, 50_000)))
            .unwrap();
        let produce = ["produce", "t", "--file", file.to_str().unwrap(), "--skip-too-large"];
        assert_output(&node.run(&produce[..4]), 64, "line 4");
        assert_output(&node.run(&produce), 0, "1 skipped");
        assert!(node.ok(&words("consume t -o start -e")) == numbers(1, 3) + &numbers(1, 50_000));
    }
}

#[test]
fn times_and_last_records_are_found_across_topics_with_empty_partitions() {
    let (_directory, node) = node();
    let mut producer = Client::new(&node.addr.to_string(), Settings::default())
        .producer(ProducerSettings::default())
        .unwrap();
    ["log-a", "log-b"]
        .iter()
        .for_each(|topic| drop(node.ok(&["topic", "create", topic, "-p", "3", "-c", "retention.ms=-1"])));
    // One record per hour on 1 January 2025, UTC.
    for hour in 0..12 {
        let record = NewRecord::to(["log-a", "log-b"][hour % 2]).key("k").value(hour.to_string());
        producer
            .send_record(&NewRecord {
                timestamp: Some(UnixMillis((1_735_689_600 + 3600 * hour as i64) * 1000)),
                ..record
            })
            .unwrap();
    }
    assert_eq!(node.ok(&words("consume log-* --last 3")), numbers(9, 11));
    assert_eq!(node.ok(&words("consume log-a log-b --last 99")), numbers(0, 11));
    assert_eq!(
        crate::common::sorted(&node.ok(&words("consume -r log-[ab] --last 2 --per-partition"))),
        [8, 9, 10, 11]
    );
    assert_eq!(node.ok(&words("consume log-a --from @1735725600 --until @yesterday")), "10\n");
    assert_eq!(node.ok(&words("consume log-a --until 2024-06-01")), "");
    let local = node
        .command(&["consume", "log-a", "--until", "2025-01-01 06:00"])
        .env("TZ", "EET-2")
        .output()
        .unwrap();
    assert_eq!(local.stdout, b"0\n2\n", "{}", output_text(&local));
}

#[test]
fn deleting_several_topics_needs_confirmation_and_a_dry_run_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(directory.path(), 2, &["default_partitions=3", "journal_bytes=70MB"]);
    for topic in ["t.1", "t.2", "tx"] {
        assert_eq!(node.json(&["topic", "create", topic])["partitions"], 3);
    }
    assert_output(&node.feed(&words("topic delete t.*"), b"yes\n"), 64, "t.2");
    let on_terminal = |answer: &[u8]| {
        let mut script = Command::new("script");
        script.args(["-qec", &format!("{FLUMEN} topic delete 't.*' -b {}", node.addr), "/dev/null"]);
        feed(script, answer)
    };
    assert_output(&on_terminal(b"\n"), 64, "Delete 2 topics");
    assert_output(&on_terminal(b"y\n"), 0, "deleted t.2");
    assert_eq!(node.json(&words("topic describe"))["topics"].as_array().unwrap().len(), 1);
    ["0", "1"].iter().for_each(|partition| node.produce(&["tx", "-p", partition], "a\nb\n"));
    for (line, lag) in [("--to earliest --topic tx", 4), ("--to latest --dry-run", 4), ("--to end -p 1", 2)] {
        node.ok(&words(&format!("group reset g {line}")));
        assert_eq!(node.json(&words("group list"))["details"][0]["lag_records"], lag, "{line}");
    }
    assert!(node.ok(&words("group list")).contains("MEMBERS"));
    assert_eq!(node.ok(&words("topic rm * --yes")), "deleted tx\n");
}

#[test]
fn the_server_can_come_from_the_environment_and_the_kafka_port_is_recognized() {
    let (_directory, node) = node();
    let status =
        |server: &str| Command::new(FLUMEN).arg("status").env("FLUMEN_SERVER", server).output().unwrap();
    assert_output(&status(&node.addr.port().to_string()), 0, "");
    assert_output(&status("a b"), 64, "FLUMEN_SERVER");
    assert!(output_text(&status(node.kafka())).contains("this is the Kafka port; the native port is 9644"));
    let kafka = node.kafka();
    let gone = Node::start(&node.data.with_file_name("gone")).addr;
    assert!(
        output_text(&status(&format!("{kafka},{gone}")))
            .contains(&format!("{kafka}: this is the Kafka port"))
    );
    let offline = Command::new(FLUMEN).args(["completion", "bash"]).env("FLUMEN_SERVER", "a b").output();
    assert_output(&offline.unwrap(), 0, "");
}

#[test]
fn flags_of_other_tools_get_a_hint_and_typos_are_refused() {
    for (line, code, text) in [
        ("start --server 9700 --config /none", 64, "--native 127.0.0.1:9700"),
        ("consume --topic t", 64, "positional argument"),
        ("topic consume t", 64, "`flumen consume TOPIC`"),
        ("consume t -o -10", 64, "--last 10"),
        ("config --log-level inof", 78, "error, warn, info"),
        ("config --log-level WARNING", 0, "log_level = \"warn\""),
        ("config --log-level flumen_log=debug", 0, "\"error,flumen_log=debug\""),
        ("config --data ~other/x", 78, "without ~"),
        ("config --data ~/x", 0, "data = \"/"),
        ("config --log-level flumen_lgo", 78, "error, warn, info"),
        ("config --log-level info,flumen_lgo=debug", 78, "error, warn, info"),
        ("config --log-level flumen_log=warning", 0, "flumen_log=warn\""),
        ("config --set spin_us=1ms", 78, "1000 exceeds the maximum of 100"),
        ("config --config ~/no-such-file", 78, " /"),
        ("check ~/no-such-directory", 64, "error: /"),
        ("produce t --file ~other/x", 64, "without ~"),
        ("consume t -o @20261221", 64, "2026-12-21"),
        ("consume t -G g", 64, "--group NAME"),
        ("consume t --timeout-ms 5", 64, "--to-end"),
        ("produce t -f x", 64, "with --file"),
        ("group reset g --shift-by 1", 64, "--to OFFSET"),
        ("group reset g --all-topics", 64, "without --topic"),
        ("completion bash", 0, "--skip-too-large"),
        ("completion zsh", 0, "#compdef"),
        ("completion fish", 0, "dry-run"),
    ] {
        assert_output(&flumen(&words(line)), code, text);
    }
}

#[test]
fn encoding_problems_in_a_configuration_file_are_explained() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (bytes, code, text) in [
        (&b"\xff\xfe#\0\r\0\n\0"[..], 0, "retention"),
        (b"\xff\xfe#\0\n", 78, "line 1 is not valid UTF-16"),
        (b"\n# gr\xfcn\n", 78, "line 2 is not valid UTF-8"),
        ("\nspin_us\u{a0}= 1".as_bytes(), 78, "line 2 has a no-break space"),
        ("data = “x”".as_bytes(), 78, "typographic quote"),
        (
            "\u{feff}# a\u{a0}b\r\n[topic]\r\nretention.bytes = \"10GB\"\r\nretention.ms = \"7d\"\r\n"
                .as_bytes(),
            0,
            "10000000000",
        ),
    ] {
        std::fs::write(&file, bytes).unwrap();
        assert_output(&flumen(&["config", "--config", file.path().to_str().unwrap()]), code, text);
    }
}

#[test]
fn each_subcommand_has_a_man_page() {
    let directory = tempfile::tempdir().unwrap();
    assert_output(&flumen(&["man", directory.path().to_str().unwrap()]), 0, "");
    for (page, text) in
        [("flumen", "compatible broker"), ("flumen-consume", "group"), ("flumen-topic-create", "partitions")]
    {
        assert!(
            std::fs::read_to_string(directory.path().join(format!("{page}.1"))).unwrap().contains(text),
            "{page}"
        );
    }
}

#[test]
fn produce_warns_once_about_suspicious_input_and_still_writes_it() {
    let (_directory, node) = node();
    node.ok(&words("topics create t"));
    let long_file = "a\r".repeat(3 << 20);
    let cases: [(&str, &[u8], i32, Option<&str>); 8] = [
        ("produce t -K :", b"\x1f\x8b\x08\0\r\nx\ry\n", 0, Some("gzip")),
        ("produce t", b"\x28\xb5\x2f\xfd\0", 0, Some("zstd")),
        ("produce t", b"a\rb\rc\r", 0, Some("carriage return without")),
        ("produce t", long_file.as_bytes(), 64, Some("carriage return without")),
        ("produce t -K :", b"k:v\nx\ny\n", 0, Some("line 2")),
        ("produce t -K : -k default", b"x\n", 0, None),
        ("produce t --raw", b"a\rb\r\n", 0, None),
        ("produce t -K :", b":v\n", 0, None),
    ];
    for (command, input, code, warning) in cases {
        let output = node.feed(&words(command), input);
        assert_output(&output, code, warning.unwrap_or(""));
        assert_eq!(
            output_text(&output).matches("note:").count(),
            usize::from(warning.is_some()),
            "{}",
            output_text(&output)
        );
    }
    assert_eq!(node.ok(&words(r"consume t --from-beginning -e -f %o")).lines().count(), 10);
}

#[test]
fn a_result_that_cannot_be_written_fails_the_command() {
    let (_directory, node) = node();
    for args in [&["status"][..], &["topic", "list", "--json"], &["config", "--sample"], &["--help"]] {
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let output = node.command(args).stdout(full).output().unwrap();
        assert_eq!(output.status.code(), Some(74), "{args:?}");
        assert!(output_text(&output).contains("failed to write to standard output"), "{args:?}");
    }
}
