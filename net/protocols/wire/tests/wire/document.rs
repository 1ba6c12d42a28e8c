//! Checks that FORMAT.md matches the table of frame kinds.

use flumen_wire::KINDS;
use flumen_wire::{AnsweredBy, Flow};

#[test]
fn the_document_lists_every_kind_with_its_number_and_shard() {
    let document = include_str!("../../FORMAT.md");
    for row in KINDS {
        let by = match (row.answered_by, row.flow) {
            (_, Flow::Unanswered) => "nobody",
            (AnsweredBy::Any, _) => "any shard",
            (AnsweredBy::Owner, _) => "the owner",
            (AnsweredBy::First, _) => "shard 0",
            (AnsweredBy::Client, _) => "nobody",
        };
        let line = format!("| {:#x} | {} | {by} |", row.number, row.name);
        assert!(document.contains(&line), "FORMAT.md lacks the line\n{line}");
    }
}
