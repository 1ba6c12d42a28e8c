//! Tests that a mirror's checks report the rights that have changed since it copied them.

use crate::common::security::SecurityFiles;
use crate::common::{Node, assert_output, output_text, until};

fn run(node: &Node, line: &str) -> std::process::Output {
    node.run(&Vec::from_iter(line.split(' ')))
}

fn ok(node: &Node, line: &str) {
    assert_output(&run(node, line), 0, "");
}

#[test]
fn each_right_that_changes_on_either_side_is_reported() {
    const READ: &str = "--user ann --topic t --operation Read";
    const WRITE: &str = "--user bob --topic t --operation Write";
    let files = SecurityFiles::init();
    let directory = tempfile::tempdir().unwrap();
    let source = files.start_node(&directory.path().join("source"), &[]);
    let credentials = format!("mirror_credentials={}", files.dir().display());
    let copy = files.start_node(&directory.path().join("copy"), &[&credentials]);
    ok(&source, "topic create t");
    ok(&source, &format!("acl add {READ}"));
    ok(&source, "acl add --user eve --topic t --operation Describe");
    let create = format!("mirror create old --from {} --acls --source-credentials admin", source.kafka());
    assert_output(&run(&copy, &format!("{create} --topics t,u --dry-run")), 0, "has a comma");
    ok(&copy, &format!("{create} --topics t"));
    until("the copy is equal", || run(&copy, "mirror verify old").status.success());

    let changes = [
        (&source, format!("acl delete {READ}"), "no longer at the source", format!("acl add {READ}")),
        (&source, format!("acl add {WRITE}"), "only at the source", format!("acl delete {WRITE}")),
        (&copy, format!("acl delete {READ}"), "only at the source", "mirror acls old".to_owned()),
    ];
    for (node, change, report, undo) in changes {
        ok(node, &change);
        assert_output(&run(&copy, "mirror verify old"), 75, report);
        assert!(output_text(&run(&copy, "mirror promote old --dry-run")).contains(report), "{change}");
        ok(node, &undo);
        ok(&copy, "mirror verify old");
    }

    const OWN: &str = "ACLs that were added on this cluster";
    assert!(!output_text(&run(&copy, "mirror verify old")).contains(OWN));
    ok(&copy, &format!("acl add {READ} --deny"));
    assert_output(&run(&copy, "mirror verify old"), 0, OWN);

    ok(&copy, &format!("acl add {WRITE} --deny"));
    assert!(output_text(&run(&copy, "mirror promote old --dry-run")).contains("this cluster's own ACL"));
    ok(&copy, &format!("acl delete {WRITE} --deny"));

    ok(&source, &format!("acl add {WRITE} --deny"));
    ok(&copy, "mirror acls old");
    assert!(output_text(&run(&copy, "mirror promote old --dry-run")).contains("refuses producers here too"));
}
