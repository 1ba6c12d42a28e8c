//! Tests of several data directories and `flumen expand` with real processes.

use crate::common::{Node, assert_output, flumen, numbers, sorted, start_command};
use serde_json::{Value, json};

#[test]
fn a_drive_is_added_and_every_tool_knows_it() {
    let root = tempfile::tempdir().unwrap();
    let [first, second, file, link, backup] = ["a", "b, \"new\"", "flumen.toml", "link", "backup"]
        .map(|name| root.path().join(name).display().to_string());
    let start = |other: &str| {
        let mut command = start_command(first.as_ref(), "127.0.0.1:0");
        command.args(["--data", other]);
        Node::try_run(command, first.as_ref())
    };
    std::fs::write(
        &file,
        format!(
            "\u{feff}data = [\r\n  '{first}',\r\n  '{second}',\r\n\
             ]\r\n\
             [limits]\r\n\
             disk_reserve_bytes = 0\r\n\
             disk_refuse_bytes = '16MiB'"
        ),
    )
    .unwrap();
    let node = Node::start(first.as_ref());
    assert_output(&flumen(&["expand", "--config", &file]), 75, "stop it first");
    node.terminate();
    assert!(start(&second).err().unwrap().contains("flumen expand"));
    std::os::unix::fs::symlink(&first, &link).unwrap();
    assert!(start(&link).err().unwrap().contains("overlap"));
    assert_output(&flumen(&["expand", "--config", &file]), 0, "Added 2 shards");
    let again = flumen(&["--json", "expand", "--data", &first, "--data", &second]);
    let directories =
        [json!({ "directory": first, "shards": [0, 1] }), json!({ "directory": second, "shards": [2, 3] })];
    assert_eq!(
        serde_json::from_slice::<Value>(&again.stdout).unwrap(),
        json!({ "shards": 4, "shards_added": 0, "directories": directories })
    );

    let node = start(&second).unwrap();
    node.ok(&["topic", "create", "orders", "--partitions", "4"]);
    node.produce(&["orders", "--partition", "3"], &numbers(0, 100));
    assert!(node.ok(&["status"]).lines().any(|line| line.starts_with(&second) && line.ends_with("2,3")));
    node.ok(&["backup", &backup]);
    assert!(node.terminate().2.contains("same filesystem"));
    assert_output(&flumen(&["check", &first, &second]), 0, "4 shards");
    assert_output(&flumen(&["check", &first]), 64, "has 2 data directories");
    let restored =
        Node::start(backup.as_ref()).ok(&["consume", "orders", "--from", "start", "--count", "100"]);
    assert_eq!(sorted(&restored), Vec::from_iter(0..100));
}

#[test]
fn a_comma_list_of_absolute_paths_is_split_unless_it_exists_as_one_directory() {
    let root = tempfile::tempdir().unwrap();
    let at = |text: &str| text.replace('@', root.path().to_str().unwrap());
    std::fs::create_dir_all(at("@/old,@/other")).unwrap();
    for (list, second_shard) in [("@/a, @/b", "@/b"), ("@/old,@/other", "@/old,@/other"), ("@/c,d", "@/c,d")]
    {
        let log = Node::start(at(list).as_ref()).terminate().2;
        assert!(std::fs::exists(at(second_shard) + "/shard-01").unwrap(), "{list}");
        assert_eq!(log.contains("is used as one data directory"), list == second_shard, "{log}");
        assert_output(&flumen(&["check", &at(list)]), 0, "2 shards");
    }
}
