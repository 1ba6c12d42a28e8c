//! Tests of the defaults of `flumen mirror`, between two real nodes.

use crate::common::{Node, until};

#[test]
fn a_mirror_copies_the_groups_of_its_topics_unless_they_are_excluded() {
    let directory = tempfile::tempdir().unwrap();
    let [source, copy] = ["source", "copy"].map(|name| Node::start(&directory.path().join(name)));
    for (name, flags) in [("kept", &[][..]), ("excluded", &["--exclude-groups", ".*"])] {
        source.ok(&["topic", "create", name]);
        source.produce(&[name], "one\ntwo\n");
        source.ok(&["consume", name, "--group", name, "--from", "start", "--count", "1"]);
        copy.ok(&[&["mirror", "create", name, "--from", source.kafka(), "--topics", name], flags].concat());
    }
    for name in ["kept", "excluded"] {
        until("it is promoted", || copy.run(&["mirror", "promote", name]).status.success());
    }
    assert_eq!(copy.groups(), ["kept"]);
    assert_eq!(copy.ok(&["consume", "kept", "--group", "kept", "--to-end"]), "two\n");
}
