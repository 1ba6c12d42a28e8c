//! The text report: aligned columns without wrapping.

use super::document::Document;
use super::units;
use std::fmt::Write;
use tabular::{Row, Table};

/// Renders a run for the terminal.
pub fn text(document: &Document) -> String {
    let mut text = String::new();
    let rounds = units::plural(document.rounds as u64, "round");
    let head = [&document.bench, &document.io_backend, &document.durability, &rounds, &document.started];
    let _ = writeln!(text, "\nflumen bench {}", head.map(String::as_str).join("  ·  "));
    let machine = &document.machine;
    let _ = writeln!(
        text,
        "{}  ·  {} CPUs of {}  ·  {}",
        machine.kernel, machine.cpus, machine.cpu, machine.disk
    );
    let configuration = document.configuration.iter().map(|(name, value)| format!("{name} {value}"));
    let _ = writeln!(text, "{}\n", configuration.collect::<Vec<_>>().join("  ·  "));
    text.push_str(&align(&figures(document)));
    let ratio = &document.ratio;
    if ratio.baseline_p50 > 0.0 {
        let [p50, p99, p999] =
            [ratio.baseline_p50, ratio.baseline_p99, ratio.baseline_p999].map(units::multiple);
        let _ = write!(text, "\n{} ÷ baseline: p50 {p50}, p99 {p99}, p99.9 {p999}", document.result_part);
        let [p50, p99] = [ratio.backend_baseline_p50, ratio.backend_baseline_p99].map(units::multiple);
        let _ = writeln!(text, "  ·  ÷ backend baseline: p50 {p50}, p99 {p99}");
    }
    if let Some(journal) = document.journal {
        let flushed = units::bytes(journal.flushed_bytes as f64);
        let _ = write!(text, "\njournal: {} wraps, {flushed} flushed", units::digits(journal.wraps));
        let _ = writeln!(text, ", {}", units::plural(journal.checkpoints, "checkpoint"));
    }
    if !document.claims.is_empty() {
        let _ = write!(text, "\n{}", align(&claims(document)));
    }
    if !document.stalls.is_empty() {
        let _ = write!(text, "\n{}", align(&stalls(document)));
    }
    for profile in &document.profiles {
        let _ = writeln!(text, "\nwhere the time goes in {}:\n{}", profile.part, profile.text);
    }
    for note in &document.notes {
        let _ = writeln!(text, "\nnote: {note}");
    }
    text
}

fn figures(document: &Document) -> Vec<Vec<String>> {
    let head = ["part", "p50", "p99", "p99.9", "p99.99", "max", "records/s", "bytes/s", "others' CPU"];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    for part in &document.parts {
        let f = &part.figures;
        let mut row = vec![part.name.clone()];
        row.extend([f.p50_us, f.p99_us, f.p999_us, f.p9999_us, f.max_us].map(units::latency));
        row.push(units::rate(f.records_per_s));
        row.push(units::bytes(f.bytes_per_s));
        row.push(units::share(part.account.other_share()));
        rows.push(row);
    }
    rows
}

fn claims(document: &Document) -> Vec<Vec<String>> {
    let backends = document.other_backends();
    let mut head = ["claim", "limit", "median", "spread", "verdict"].map(str::to_owned).to_vec();
    head.extend(backends.iter().map(|backend| format!("on {backend}")));
    let mut rows = vec![head];
    for claim in &document.claims {
        let spread = claim.measured;
        let mut row = vec![
            claim.name.clone(),
            units::limit(claim),
            units::value(spread.median),
            format!("{} – {}", units::value(spread.min), units::value(spread.max)),
            claim.verdict.text().to_owned(),
        ];
        row.extend(backends.iter().map(|backend| units::other_backend_value(claim, backend)));
        rows.push(row);
    }
    rows
}

fn stalls(document: &Document) -> Vec<Vec<String>> {
    let mut rows = vec![["stall at", "length", "beside it"].map(str::to_owned).to_vec()];
    for stall in &document.stalls {
        let latency = units::latency(stall.latency.as_secs_f64() * 1e6);
        rows.push(vec![format!("{:.1} s", stall.due.as_secs_f64()), latency, stall.cause.clone()]);
    }
    rows
}

/// Aligns the first column left and the others right, with a line under the header.
fn align(rows: &[Vec<String>]) -> String {
    let mut table = Table::new(&format!("{{:<}}{}", "  {:>}".repeat(rows[0].len() - 1)));
    for row in rows {
        table.add_row(Row::from_cells(row));
    }
    let text = table.to_string();
    let (header, body) = text.split_once('\n').expect("a table has a header");
    format!("{header}\n{}\n{body}", "─".repeat(header.chars().count()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::document::tests::example;

    #[test]
    fn every_row_of_a_table_is_as_wide_as_its_rule() {
        let table = align(&figures(&example()));
        let widths: Vec<usize> = table.lines().map(|line| line.chars().count()).collect();
        assert!(widths.iter().all(|width| *width == widths[0]), "{table}");
        assert_eq!(widths.len(), 2 + 4);
    }

    #[test]
    fn the_text_report_has_result_ratios_and_verdicts() {
        let text = text(&example());
        for word in
            ["backend_baseline ÷ baseline: p50 1.50", "missed", "too few rounds", "9 rounds", "glommio"]
        {
            assert!(text.contains(word), "{word} in {text}");
        }
    }
}
