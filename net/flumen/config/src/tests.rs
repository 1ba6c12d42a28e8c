//! Tests of the configuration: the key table, the file, the flags that override it, and the error messages.

use super::units::{Size, ValueType};
use super::*;
use crate::golden;
use flumen_model::NodeId;
use proptest::prelude::*;

fn read(text: &str) -> Result<LoadedConfig> {
    LoadedConfig::from_text("flumen.toml", text, &[])
}

fn refused(text: &str) -> String {
    let error = read(text).expect_err("the text is invalid");
    assert_eq!(error.code, Code::InvalidSetting);
    error.message
}

fn flag(path: &str, text: &str) -> Override {
    Override { path: path.to_owned(), text: text.to_owned(), flag: format!("--{path}") }
}

/// The output of `flumen config` without sources and descriptions.
fn values(loaded: &LoadedConfig) -> String {
    let text = effective_text(loaded);
    let lines: Vec<&str> =
        text.lines().map(|line| line.split("  #").next().unwrap_or(line).trim_end()).collect();
    lines.join("\n")
}

/// The non-default values with their sources.
fn changed(loaded: &LoadedConfig) -> String {
    let text = effective_text(loaded);
    let of_line = |line: &str| {
        let (value, rest) = line.split_once('#')?;
        let source = rest.trim().split("  ").next()?;
        (source != "default").then(|| format!("{} <- {source}", value.trim_end()))
    };
    text.lines().filter_map(of_line).collect::<Vec<_>>().join("\n")
}

#[test]
fn an_empty_file_is_the_defaults() {
    let loaded = read("").unwrap();
    assert_eq!(loaded.config, Config::default());
    assert_eq!(changed(&loaded), "");
}

#[test]
fn the_defaults_match_the_golden_file() {
    golden::assert_current("src/golden_defaults.toml", &(values(&LoadedConfig::default()) + "\n"));
}

#[test]
fn the_printed_configuration_parses_back_to_the_same_values() {
    let text = r#"
        data = "/srv/flu\"men"
        cores = [2, 3, 9]
        shards = 4
        profile = "/etc/flumen/profile.toml"
        durable_write = "flush"
        log_level = "info,flumen_log=debug"
        [topic]
        durability = "quorum-memory"
        [limits]
        batch_bytes_max = 3_000_000
    "#;
    let loaded = read(text).unwrap();
    let again = read(&effective_text(&loaded)).unwrap();
    // Values that were defaults are now set explicitly, to the same values.
    assert_eq!(values(&loaded), values(&again));
    assert!(again.config.is_set("spin_us") && !loaded.config.is_set("spin_us"));
    let Config { topic, sources, .. } = loaded.config.clone();
    assert_eq!(Config { topic, sources, ..again.config }, loaded.config);
}

#[test]
fn every_value_says_whether_it_is_default_file_or_flag() {
    let text = "data = \"/srv/flumen\"\n\
        cores = [2, 3]\n\n\
        [topic]\n\
        retention.ms = \"1d\"\n\n\
        [limits]\n\
        idle_ms_max = \"5m\"\n";
    let flags = [flag("cores", "0-1"), flag("limits.connections_max", "100")];
    let loaded = LoadedConfig::from_text("flumen.toml", text, &flags).unwrap();
    assert_eq!(
        changed(&loaded),
        "data = \"/srv/flumen\" <- line 1\n\
         cores = [0, 1] <- --cores\n\
         retention.ms = 86400000 <- line 5\n\
         connections_max = 100 <- --limits.connections_max\n\
         idle_ms_max = \"5m\" <- line 8"
    );
    assert_eq!(loaded.config.cores, Cores::List(vec![0, 1]), "a flag overrides the file");
    assert_eq!(loaded.config.topic.retention_ms(), Some(86_400_000));
    assert_eq!(loaded.config.limits.idle_ms_max, 300_000);
}

#[test]
fn json_has_one_row_per_key_with_its_source() {
    let loaded = LoadedConfig::from_text("flumen.toml", "spin_us = 0\n", &[flag("cores", "0-1")]).unwrap();
    let rows: serde_json::Value = serde_json::from_str(&effective_json(&loaded)).unwrap();
    let row = |key: &str| rows.as_array().unwrap().iter().find(|row| row["name"] == key).unwrap().clone();
    assert_eq!(rows.as_array().unwrap().len(), keys().len());
    assert_eq!(row("spin_us")["value"], 0);
    assert_eq!(row("spin_us")["default"], 50);
    assert_eq!(row("spin_us")["source"], "file");
    assert_eq!(row("spin_us")["line"], 1);
    assert_eq!(row("cores")["value"], serde_json::json!([0, 1]));
    assert_eq!(row("cores")["flag"], "--cores");
    assert_eq!(row("topic.retention.ms")["source"], "default");
}

#[test]
fn an_unknown_key_names_its_line_and_the_nearest_key() {
    assert_eq!(
        refused("data = \"x\"\njurnal_bytes = \"1GiB\"\n"),
        "flumen.toml line 2: unknown key \"jurnal_bytes\"; did you mean journal_bytes?"
    );
    assert_eq!(
        refused("[limits]\n\nconnection_max = 3\n"),
        "flumen.toml line 3: unknown key \"limits.connection_max\"; did you mean limits.connections_max?"
    );
    assert_eq!(
        refused("connections_max = 3\n"),
        "flumen.toml line 1: unknown key \"connections_max\"; did you mean limits.connections_max?"
    );
    assert_eq!(
        refused("[topic]\nretention_ms = 3\n"),
        "flumen.toml line 2: unknown key \"topic.retention_ms\"; did you mean topic.retention.ms?"
    );
    assert_eq!(
        refused("zzzzqqqq = 3\n"),
        "flumen.toml line 1: unknown key \"zzzzqqqq\"; `flumen config` lists all keys"
    );
}

#[test]
fn an_invalid_value_names_its_line_and_the_expected_form() {
    for (text, expected) in [
        ("journal_bytes = \"1XB\"", "line 1: journal_bytes cannot be \"1XB\"; it must be bytes, such as"),
        ("journal_bytes = -1", "journal_bytes cannot be \"-1\""),
        ("journal_bytes = 1.5", "line 1: journal_bytes must be text, a number, true or false, or a list"),
        ("native = \"nowhere\"", "native cannot be \"nowhere\"; it must be a numeric address and a port"),
        ("cores = [1, 1]", "without duplicates"),
        ("cores = \"3-1\"", "cores cannot be"),
        ("cores = []", "cores cannot be"),
        ("cores = \"0-99999999999\"", "cores cannot be"),
        ("shards = 0", "1 to 65535"),
        ("insecure = \"yes\"", "true or false"),
        ("log_format = \"xml\"", "log_format cannot be \"xml\"; it must be text or json"),
        ("log_level = \"a=b=c\"", "log_level cannot be"),
        ("host = \"tokio\"", "host cannot be \"tokio\"; it must be auto, ring, glommio or plain"),
        ("durable_write = \"never\"", "auto, dsync or flush"),
        (
            "[topic]\nretention.ms = \"soon\"",
            "line 2: topic.retention.ms cannot be \"soon\"; it must be a whole number",
        ),
        ("[topic]\ncleanup.policy = \"delete,compact\"", "topic.cleanup.policy cannot include compact"),
        ("[topic]\ndurability = \"none\"", "topic.durability cannot be \"none\""),
        ("[limits]\nidle_ms_max = \"5x\"", "a duration, such as"),
        ("data = \"a\"\ndata = \"b\"", "duplicate key"),
        ("data = ", "flumen.toml: TOML parse error at line 1"),
    ] {
        let message = refused(text);
        assert!(message.contains(expected), "{text:?} gives {message:?}");
    }
}

#[test]
fn inconsistent_values_are_refused() {
    for (text, expected) in [
        ("spin_us = 101", "spin_us = 101 exceeds the maximum of 100"),
        ("journal_bytes = \"1MiB\"", "journal_bytes must be at least 64 MiB"),
        ("journal_bytes = \"32GiB\"", "less than 32 GiB"),
        ("segment_bytes = \"4KiB\"", "segment_bytes must be at least 256 KiB"),
        ("[limits]\nbatch_bytes_max = \"17MiB\"", "limits.batch_bytes_max must be"),
        ("[limits]\ndisk_warn_bytes = \"1GiB\"", "the warning comes first"),
        ("[limits]\nconnections_max = 0", "at least 1"),
    ] {
        let message = refused(text);
        assert!(message.contains(expected), "{text:?} gives {message:?}");
    }
}

#[test]
fn security_replaces_insecure_and_the_peer_secret() {
    let open = "native = \"10.0.0.1:9644\"\npeer = \"10.0.0.1:9300\"\nkafka = [\"0.0.0.0:1\", \"[::1]:2\"]\n\
                kafka_advertised = \"one.example:9092\"\n";
    assert!(refused(open).contains("`flumen security init`"));
    assert!(refused(&format!("{open}security = \"off\"")).contains("`flumen security init`"));
    let config = read(&format!("{open}security = \"/etc/flumen/security\"")).unwrap().config;
    assert_eq!(config.advertised_hosts(), ["10.0.0.1", "::1", "one.example"]);
}

#[test]
fn incomplete_login_settings_are_refused_and_a_password_in_a_url_is_not_printed() {
    for (text, expected) in [
        ("oauth_jwks = \"keys.json\"", "without security"),
        ("security = \"s\"\noauth_jwks = \"keys.json\"\noauth_issuer = \"i\"", "requires oauth_issuer"),
        ("security = \"s\"\nsession_lifetime_ms = 60", "at least 2 s"),
        ("security = \"s\"\noauth_jwks = \"https://me:hunter2@id.example/keys\"", "user name or password"),
    ] {
        let message = refused(text);
        assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
    }
}

#[test]
fn a_non_loopback_address_needs_insecure() {
    for open in ["0.0.0.0:9644", "[::]:9644", "192.168.1.5:9644"] {
        let message = refused(&format!("native = \"{open}\""));
        assert!(message.contains("--insecure") && message.contains(open), "{message}");
        let allowed =
            LoadedConfig::from_text("x", &format!("native = \"{open}\""), &[flag("insecure", "true")]);
        assert_eq!(allowed.unwrap().config.native.to_string(), open);
    }
    for closed in ["127.0.0.1:1", "[::1]:9644", "localhost:9644"] {
        assert!(read(&format!("native = \"{closed}\"")).is_ok(), "{closed}");
    }
}

#[test]
fn an_invalid_flag_is_named() {
    let error = LoadedConfig::from_text("", "", &[flag("spin_us", "soon")]).unwrap_err();
    assert!(error.message.starts_with("--spin_us: spin_us cannot be"), "{}", error.message);
}

#[test]
fn a_value_can_keep_quotes_from_a_shell_or_unit_file() {
    let delay = |loaded: Result<LoadedConfig>| {
        loaded.map(|loaded| loaded.config.limits.group_initial_rebalance_delay_ms)
    };
    for text in ["0s", "\"0s\"", "'0s'", " \"0s\" ", "\" 0s \""] {
        assert_eq!(
            delay(LoadedConfig::from_text("", "", &[flag("limits.group_first_delay_ms", text)])),
            Ok(0),
            "{text}"
        );
    }
    assert_eq!(delay(read("[limits]\ngroup_initial_rebalance_delay_ms = '\"0s\"'")), Ok(0));
    for text in
        ["\"127.0.0.1:1\",\"127.0.0.1:2\"", "[\"127.0.0.1:1\", '127.0.0.1:2']", "127.0.0.1:1,127.0.0.1:2"]
    {
        let loaded = LoadedConfig::from_text("", "", &[flag("kafka", text)]).unwrap();
        assert_eq!(loaded.config.kafka.len(), 2, "{text}");
    }
    // An address in brackets and an unbalanced quote are not TOML.
    let native = LoadedConfig::from_text("", "", &[flag("native", "[::1]:9644")]).unwrap().config.native;
    assert_eq!(native.to_string(), "[::1]:9644");
    assert!(LoadedConfig::from_text("", "", &[flag("spin_us", "\"0")]).is_err());
}

#[test]
fn every_printed_value_can_be_given_as_a_flag() {
    for key in keys() {
        let literal = key.literal(&Config::default());
        let loaded = LoadedConfig::from_text("", "", &[flag(&key.path(), &literal)]);
        let loaded = loaded.unwrap_or_else(|error| panic!("{}: {error}", key.path()));
        assert_eq!(key.literal(&loaded.config), literal, "{}", key.path());
    }
}

#[test]
fn units_are_parsed() {
    for (text, bytes) in [("0", 0), ("64KiB", 65_536), ("1 GiB", 1 << 30), ("1_000", 1000), ("7B", 7)] {
        assert_eq!(flumen_model::units::bytes(text), Some(bytes), "{text}");
    }
    for text in ["", "KiB", "-1", "99999999999TiB", "1 0"] {
        assert_eq!(flumen_model::units::bytes(text), None, "{text:?}");
    }
    for (text, millis) in [("10", 10), ("10ms", 10), ("30s", 30_000), ("5m", 300_000), ("7d", 604_800_000)] {
        assert_eq!(flumen_model::units::millis(text), Some(millis), "{text}");
    }
    for text in ["", "s", "1y", "-5m"] {
        assert_eq!(flumen_model::units::millis(text), None, "{text:?}");
    }
}

#[test]
fn every_default_is_a_legal_value_of_its_key() {
    for key in keys() {
        let defaults = Config::default();
        let mut config = Config::default();
        let literal = key.literal(&defaults);
        let text = format!("{} = {literal}", key.path());
        let entry = file::entries("x", &text).unwrap().remove(0);
        key.set(&mut config, &entry.text).unwrap_or_else(|error| panic!("{}: {error}", key.path()));
        assert_eq!(key.literal(&config), literal, "{}", key.path());
        assert!(!key.meaning.is_empty() && !key.kind.is_empty());
    }
}

#[test]
fn key_names_are_unique() {
    let mut paths: Vec<String> = keys().iter().map(Key::path).collect();
    let all = paths.len();
    paths.sort();
    paths.dedup();
    assert_eq!(paths.len(), all);
}

#[test]
fn the_sample_gives_the_defaults_both_commented_out_and_uncommented() {
    let sample = sample();
    assert_eq!(read(&sample).unwrap().config, Config::default());
    // A `#` without a space comments out a value. Removing it sets every key to its default.
    let on: Vec<&str> = sample
        .lines()
        .map(|line| line.strip_prefix('#').filter(|rest| !rest.starts_with(' ')).unwrap_or(line))
        .collect();
    let loaded = read(&on.join("\n")).unwrap();
    assert_eq!(values(&loaded), values(&LoadedConfig::default()));
    for key in keys() {
        assert_ne!(loaded.source(&key.path()), Source::Default, "{} is not in the sample", key.path());
    }
}

#[test]
fn the_packaged_sample_file_is_current() {
    golden::assert_current("../../../systemd/flumen.toml", &sample());
}

#[test]
fn only_a_configured_profile_must_exist() {
    let profile = |text: &str| read(text).unwrap().config.device_profile();
    assert_eq!(profile("data = \"/nowhere\""), Ok(None));
    assert!(profile("profile = \"/nowhere/profile.toml\"").unwrap_err().contains("/nowhere/profile.toml"));
}

proptest! {
    #[test]
    fn any_text_is_a_configuration_or_an_error(text in "\\PC{0,200}") {
        let _ = read(&text);
    }

    #[test]
    fn any_key_and_value_is_accepted_or_refused_with_its_key(path in "[a-z._]{0,40}", value in "\\PC{0,40}") {
        if let Err(error) = LoadedConfig::from_text("", "", &[flag(&path, &value)]) {
            prop_assert!(error.message.len() < 2000);
        }
    }

    #[test]
    fn a_size_round_trips_through_its_literal(bytes in any::<u64>()) {
        let literal = <Size as ValueType<u64>>::literal(&bytes);
        prop_assert_eq!(flumen_model::units::bytes(literal.trim_matches('"')), Some(bytes));
    }
}

#[test]
fn each_kafka_listener_has_its_own_advertised_host() {
    let text = "kafka = [\"127.0.0.1:9092\", \"127.0.0.1:9093\"]\n\
        kafka_advertised = [\"auto\", \"a.example.net:19093\"]\n";
    let listeners = read(text).unwrap().config.kafka_listeners();
    let advertised: Vec<_> = listeners
        .into_iter()
        .map(|listener| {
            (listener.listen.port(), listener.advertised.map(|advertised| (advertised.host, advertised.port)))
        })
        .collect();
    assert_eq!(advertised, [(9092, None), (9093, Some(("a.example.net".to_owned(), Some(19093))))]);
    let message = refused("kafka_advertised = [\"a\", \"b\"]\n");
    assert!(message.contains("more hosts than kafka has addresses"), "{message}");
}

/// The settings of one of three local nodes, followed by more lines.
fn of_three(more: &str) -> String {
    let form = "1=127.0.0.1:9301,2=127.0.0.1:9302,3=localhost:9303";
    format!("peer = \"localhost:9303\"\nform = \"{form}\"\n{more}")
}

#[test]
fn a_node_finds_its_id_in_the_initial_cluster() {
    let config = read(&of_three("")).unwrap().config;
    assert_eq!(config.number(), Some(NodeId(3)));
    assert_eq!(read(&of_three("node = 2")).unwrap().config.number(), Some(NodeId(2)));
    let list = "peer = \"[::1]:1\"\nform = [\"1=[::1]:1\", \"2=b.example:1\", \"3=c.example:1\"]";
    assert_eq!(read(list).unwrap().config.number(), Some(NodeId(1)));
}

#[test]
fn invalid_cluster_settings_are_refused_with_the_remedy() {
    let named = "peer = \"127.0.0.1:9300\"\nform = \"1=a:9300,2=b:9300,3=c:9300\"";
    for (text, expected) in [
        ("join = \"a:9301\"".to_owned(), "--peer"),
        ("initial_cluster = \"1=a:1,2=b:1,3=c:1\"".to_owned(), "--peer"),
        (named.to_owned(), "--node 1"),
        (format!("{named}\nnode = 4"), "--node 1"),
        (named.replace("127.0.0.1", "0.0.0.0") + "\nnode = 1", "--peer-secret-file"),
        (of_three("native = \"0.0.0.0:9644\"\ninsecure = true"), "native_advertised"),
        (of_three("broker_per_core = true"), "broker_per_core"),
        ("initial_cluster = \"1=a:1,2=b:1\"".to_owned(), "of three nodes"),
        ("initial_cluster = \"1=a:1,2=b:1,4=c:1\"".to_owned(), "of three nodes"),
        ("initial_cluster = \"1=a:1,2=b:1,3=a:1\"".to_owned(), "distinct ids and addresses"),
        ("initial_cluster = \"a:1,b:1,c:1\"".to_owned(), "1=node1:9300"),
        ("initial_cluster = \"1=a,2=b,3=c\"".to_owned(), "1=node1:9300"),
    ] {
        let message = refused(&text);
        assert!(message.contains(expected), "{text}\n{message}");
    }
}

#[test]
fn a_former_name_is_read_but_never_printed_and_a_file_may_use_only_one_name() {
    let members = "\"1=127.0.0.1:1,2=b:1,3=c:1\"";
    for (name, former, value) in [
        ("io_backend", "host", "\"plain\""),
        ("initial_cluster", "form", members),
        ("limits.catch_up_bytes_per_second", "limits.fill_bytes_per_second", "7000"),
        ("limits.journal_bypass_bytes_min", "limits.write_once_bytes_min", "7000"),
        ("limits.recycled_segments_bytes_max", "limits.spare_bytes_max", "7000"),
        ("limits.reassignment_bytes_max", "limits.moving_bytes_max", "7000"),
        ("limits.scrub_interval_ms", "limits.scrub_every_ms", "7000"),
        ("limits.group_initial_rebalance_delay_ms", "limits.group_first_delay_ms", "7000"),
        ("limits.consumer_groups_max", "limits.subscriptions_max", "7000"),
    ] {
        let file = |key: &str| format!("peer = \"127.0.0.1:1\"\n{key} = {value}\n");
        let loaded = read(&file(name)).unwrap();
        assert_eq!(read(&file(former)).unwrap(), loaded);
        assert_eq!(changed(&loaded).lines().count(), 2, "{name}");

        let overridden = LoadedConfig::from_text("x", &file(name), &[flag(former, value)]).unwrap();
        assert_eq!(overridden.source(name), Source::Flag(format!("--{former}")));
        let message = refused(&format!("{}{former} = {value}", file(name)));
        assert!(message.contains("line 3") && message.ends_with(&format!("keep only {name}")), "{message}");

        let printed = [effective_text(&loaded), effective_json(&loaded), sample()].concat();
        let short = former.trim_start_matches("limits.");
        assert!(printed.contains(&format!("\"{name}\"")), "{name}");
        for text in [format!("\n{short} = "), format!("#{short} = "), format!("\"{former}\"")] {
            assert!(!printed.contains(&text), "{text}");
        }
    }
}

/// The file is the output of that release's `flumen config`, without its alignment.
#[test]
fn a_file_that_release_0_1_4_wrote_loads_with_its_values() {
    let printed = values(&read(include_str!("written_by_0.1.4.toml")).unwrap());
    for line in [
        "io_backend = \"plain\"",
        "initial_cluster = \"1=127.0.0.1:9301,2=127.0.0.1:9302,3=127.0.0.1:9303\"",
        "log_level = \"info,flumen_cores=debug\"",
        "catch_up_bytes_per_second = \"1MiB\"",
        "journal_bypass_bytes_min = \"2MiB\"",
        "recycled_segments_bytes_max = \"3MiB\"",
        "reassignment_bytes_max = \"4MiB\"",
        "scrub_interval_ms = \"5h\"",
        "group_initial_rebalance_delay_ms = \"6s\"",
        "consumer_groups_max = 7",
    ] {
        assert!(printed.lines().any(|one| one == line), "{line} is not in:\n{printed}");
    }
}
