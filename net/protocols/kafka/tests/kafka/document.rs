//! Checks that PROTOCOL.md matches the table of APIs.

use flumen_kafka::APIS;

#[test]
fn the_document_has_the_line_of_every_api() {
    let document = include_str!("../../PROTOCOL.md");
    for row in APIS {
        let versions = format!("{}–{}", row.first(), row.versions.end());
        let line = format!("| {} | {} | {versions} | {} |", row.key, row.name, row.cap_reason);
        assert!(document.contains(&line), "PROTOCOL.md lacks the line\n{line}");
    }
}
