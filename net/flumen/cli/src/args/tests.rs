//! Tests of the command line: every subcommand parses as intended, and invalid input gets a helpful error.

use super::records::{Acks, Compression};
use super::values::{KeyValue, OffsetSpec, TopicPartition};
use super::*;
use clap::CommandFactory;
use flumen_admin::selectors::Time;
use flumen_model::{Offset, PartitionNumber, UnixMillis};

fn parsed(line: &str) -> Cli {
    parse(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn refused(line: &str) -> String {
    parse(line.split(' ')).expect_err("the command line is invalid").to_string()
}

#[test]
fn the_command_tree_is_sound() {
    Cli::command().debug_assert();
}

#[test]
fn every_subcommand_and_flag_has_help() {
    fn walk(command: &clap::Command, path: &str) {
        for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
            let path = format!("{path} {}", sub.get_name());
            assert!(sub.get_about().is_some(), "{path} has no help");
            for arg in sub.get_arguments() {
                assert!(arg.get_help().is_some(), "{path} {} has no help", arg.get_id());
            }
            walk(sub, &path);
        }
    }
    walk(&Cli::command(), "flumen");
}

/// Every example line in the help.
fn examples(command: &clap::Command) -> Vec<String> {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let own = help.lines().filter_map(|line| line.strip_prefix("  ")).map(str::to_owned);
    own.chain(command.get_subcommands().flat_map(examples)).collect()
}

#[test]
fn every_example_of_the_help_parses() {
    let all = examples(&Cli::command());
    assert!(all.len() > 25, "{all:?}");
    for example in all {
        let line = example.split(" > ").next().unwrap_or(&example);
        let line = line.rsplit("| ").next().unwrap_or(line).trim().trim_start_matches("sudo ");
        assert!(line.starts_with("flumen "), "{example}");
        // As the shell removes the quotes.
        parsed(&line.replace('\'', ""));
    }
}

#[test]
fn server_and_json_can_precede_or_follow_the_subcommand() {
    for line in ["flumen --server 127.0.0.1:1 --json status", "flumen status --json --server 127.0.0.1:1"] {
        let cli = parsed(line);
        assert!(cli.json);
        assert_eq!(cli.servers(None).unwrap().to_string(), "127.0.0.1:1");
    }
    let cli = parsed("flumen topic list");
    assert_eq!(cli.servers(None).unwrap().to_string(), "127.0.0.1:9644");
    assert!(parsed("flumen tune check --json").json);
}

#[test]
fn servers_can_be_host_names_and_comma_separated() {
    for text in ["localhost:9644", "[::1]:9644", "one.example:1,two.example:2,10.0.0.3:3"] {
        assert_eq!(
            parsed(&format!("flumen --server {text} produce orders")).servers(None).unwrap().to_string(),
            text
        );
    }
    let short = parsed("flumen topic list -b node1,9700,:9701,::1,[::2]").servers(None).unwrap().to_string();
    assert_eq!(short, "node1:9644,127.0.0.1:9700,127.0.0.1:9701,[::1]:9644,[::2]:9644");
    let invalid = refused("flumen topic list --server localhost:x");
    assert!(invalid.contains("--server") && invalid.contains("host:port"), "{invalid}");
}

#[test]
fn bench_keeps_its_own_files_apart_from_json_and_server() {
    let line = "flumen bench ack --json-file r.json --html r.html --rounds 3 --json --server 127.0.0.1:1";
    let cli = parsed(line);
    assert!(cli.json);
    assert_eq!(cli.servers(None).unwrap().to_string(), "127.0.0.1:1");
    let Command::Bench(bench) = cli.command else { panic!("not bench") };
    assert_eq!(bench.common.json.as_deref(), Some(std::path::Path::new("r.json")));
    assert_eq!(bench.common.rounds, 3);
}

#[test]
fn bench_json_with_a_file_names_the_report_and_without_one_selects_the_output_format() {
    let report = |line: &str| {
        let cli = parsed(line);
        let Command::Bench(bench) = cli.command else { panic!("not bench") };
        (bench.common.json, cli.json)
    };
    let file = Some(std::path::PathBuf::from("r.json"));
    assert_eq!(report("flumen bench ack --json r.json --html r.html"), (file.clone(), false));
    assert_eq!(report("flumen bench --json=r.json ack"), (file.clone(), false));
    assert_eq!(report("flumen bench --json r.json soak 5"), (file.clone(), false));
    assert_eq!(report("flumen bench soak 5 --json r.json --json"), (file, true));
    assert_eq!(report("flumen bench --json ack"), (None, true));
    assert_eq!(report("flumen --json bench ack --rounds 3"), (None, true));
    assert!(parsed("flumen --json consume bench").json);
    assert!(parsed("flumen --context bench --json topic list").json);
    let Command::Dev(dev) = parsed("flumen dev -- make bench --json r").command else { panic!("not dev") };
    assert_eq!(dev.command, ["make", "bench", "--json", "r"]);
}

#[test]
fn produce_and_consume_have_safe_defaults() {
    let Command::Produce(produce) = parsed("flumen produce orders").command else { panic!("not produce") };
    assert_eq!((produce.acks, produce.compression), (Acks::Quorum, Compression::None));
    assert_eq!((produce.partition, produce.file, produce.key_separator), (None, None, None));
    let Command::Consume(consume) = parsed("flumen consume orders").command else { panic!("not consume") };
    assert_eq!((consume.from, consume.to_end, consume.count), (OffsetSpec::End, false, None));
    assert_eq!(consume.format, crate::format::Format::Value);
}

#[test]
fn flags_of_start_become_keys_and_override_set() {
    let line = "flumen start --data d --cores 0-1 --require-existing --set spin_us=0 --set data=x --insecure";
    let Command::Start(start) = parsed(line).command else { panic!("not start") };
    let pairs: Vec<(String, String)> =
        start.config.overrides().into_iter().map(|given| (given.path, given.text)).collect();
    let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    assert_eq!(
        pairs,
        [
            pair("spin_us", "0"),
            pair("data", "x"),
            pair("data", "d"),
            pair("cores", "0-1"),
            pair("require_existing", "true"),
            pair("insecure", "true"),
        ]
    );
}

#[test]
fn every_flag_of_start_is_a_key_of_the_configuration() {
    let line = "flumen start --data d --native 127.0.0.1:1 --kafka off --http off --auto-create-topics false \
        --default-partitions 3 --cores 0 --shards 1 --durable-write dsync --log-level warn --log-format json \
        --require-existing --insecure";
    let Command::Start(start) = parsed(line).command else { panic!("not start") };
    let overrides = start.config.overrides();
    assert_eq!(overrides.len(), 13);
    flumen_config::LoadedConfig::read(None, &overrides).unwrap();
}

#[test]
fn alter_sets_and_unsets_and_needs_one_of_them() {
    let line = "flumen topic alter t --set a=1 --set b= --unset c";
    let Command::Topic(TopicCommand::Alter(alter)) = parsed(line).command else { panic!("not alter") };
    let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    assert_eq!(alter.changes(), [pair("a", "1"), pair("b", ""), pair("c", "")]);
    assert!(refused("flumen topic alter t").contains("--set"));
}

#[test]
fn a_topic_setting_can_have_quotes_and_a_unit() {
    let pair = |key: &str, value: &str| Ok(KeyValue { key: key.to_owned(), value: value.to_owned() });
    for text in [
        "retention.ms=0",
        "retention.ms=\"0s\"",
        "retention.ms='0s'",
        "\"retention.ms=0s\"",
        "\"retention.ms\"=\"0\"",
    ] {
        assert_eq!(text.parse(), pair("retention.ms", "0"), "{text}");
    }
    assert_eq!("retention.bytes=1GiB".parse(), pair("retention.bytes", "1073741824"));
    assert_eq!("cleanup.policy=\"delete\"".parse(), pair("cleanup.policy", "delete"));
    assert_eq!("retention.ms=-1".parse(), pair("retention.ms", "-1"));
    assert_eq!("retention.ms=\"\"".parse(), pair("retention.ms", ""), "back to the default");
    assert!("\"\"=1".parse::<KeyValue>().is_err());
}

#[test]
fn repair_requires_accept_loss() {
    assert!(refused("flumen repair /data").contains("--accept-loss"));
    let Command::Repair(repair) = parsed("flumen repair /data --accept-loss a/b/3").command else {
        panic!("not repair")
    };
    let lost = TopicPartition { topic: "a/b".to_owned(), partition: PartitionNumber(3) };
    assert_eq!(repair.accept_loss, [lost]);
    for invalid in ["orders", "orders/", "/0", "orders/x", "orders/-1"] {
        assert!(invalid.parse::<TopicPartition>().is_err(), "{invalid}");
    }
}

#[test]
fn a_position_is_a_keyword_an_offset_or_a_time() {
    let time = |millis| OffsetSpec::Time(Time::At(UnixMillis(millis)));
    for (text, position) in [
        ("start", OffsetSpec::Start),
        ("end", OffsetSpec::End),
        ("0", OffsetSpec::Offset(Offset(0))),
        ("1500", OffsetSpec::Offset(Offset(1500))),
        ("@0", time(0)),
        ("@1772366400", time(1_772_366_400_000)),
        ("earliest", OffsetSpec::Start),
        ("@-1h30m", OffsetSpec::Time(Time::Ago(5_400_000))),
        ("@1772366400000", time(1_772_366_400_000)),
        ("@2026-03-01T12:00:00Z", time(1_772_366_400_000)),
        ("@2026-03-01T13:00:00+01:00", time(1_772_366_400_000)),
        ("@2026-03-01T12:00:00.25Z", time(1_772_366_400_250)),
        ("@1772366400.25", time(1_772_366_400_250)),
        ("@1500", time(1_500_000)),
        ("2026-03-01 12:00 UTC", time(1_772_366_400_000)),
        ("2026-03-01 3:00 UTC", time(1_772_334_000_000)),
        ("@-5m", OffsetSpec::Time(Time::Ago(300_000))),
        ("@-250ms", OffsetSpec::Time(Time::Ago(250))),
    ] {
        assert_eq!(text.parse::<OffsetSpec>().as_ref(), Ok(&position), "{text}");
    }
    for invalid in [
        "",
        "middle",
        "-1",
        "1.5",
        "@",
        "@2026-02-30",
        "@01.03.2026",
        "@1772366400000000",
        "@-5y",
        "@2026",
        "@20261221",
        "@202612210300",
    ] {
        assert!(invalid.parse::<OffsetSpec>().is_err(), "{invalid}");
    }
}

#[test]
fn a_relative_time_never_overflows() {
    let now = UnixMillis(1_000_000);
    assert_eq!(Time::Ago(300_000).resolve(now), UnixMillis(700_000));
    assert_eq!(Time::At(UnixMillis(5)).resolve(now), UnixMillis(5));
    for before_1970 in [Time::Ago(u64::MAX), Time::At(UnixMillis(-1))] {
        assert_eq!(before_1970.resolve(now), UnixMillis(0));
    }
}

#[test]
fn an_invalid_value_is_reported_with_the_expected_form() {
    for (line, expected) in [
        ("flumen consume t --from soon", "an offset such as 1500"),
        ("flumen consume t --partition x", "a partition number"),
        ("flumen topic create t --set retention", "key=value"),
        ("flumen topic trim t --partition 0 --before x", "an offset, starting at 0"),
        ("flumen produce t --acks most", "possible values: none, leader, quorum"),
        ("flumen produce t --compression lzma", "possible values: none, gzip, snappy, lz4, zstd"),
        ("flumen tpoic list", "'topic'"),
    ] {
        let message = refused(line);
        assert!(message.contains(expected), "{line}: {message}");
    }
}

#[test]
fn flags_that_name_their_unit_accept_other_units() {
    let parsed = |line: &str| format!("{:?}", super::parse(line.split(' ')).unwrap());
    assert_eq!(
        parsed("flumen tune probe --data d --case-ms 1s --file-mib 1GiB"),
        parsed("flumen tune probe --data d --case-ms 1000 --file-mib 1024")
    );
    assert!(parsed("flumen bench --journal-mib 1GB baseline").contains("journal_mib: 954"));
}

#[test]
fn produce_and_consume_parse_alike_without_the_other_subcommands() {
    for line in ["flumen -b 9000 produce t --json", "flumen --json consume t --from start --credentials ."] {
        let args: Vec<OsString> = line.split(' ').map(Into::into).collect();
        assert_eq!(
            format!("{:?}", parse_record_command(&args).unwrap()),
            format!("{:?}", Cli::try_parse_from(&args).unwrap())
        );
    }
}
