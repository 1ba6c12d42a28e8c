//! The text rendering of a [`Report`]: one line per finding, followed by the reason and the fix if there is a
//! problem. The caller chooses colour, since only it knows whether the output is a terminal.

use crate::item::{Report, Verdict};
use tabular::{Row, Table};

/// The maximum column width. A longer value shifts only the rest of its own line.
const COLUMN_MAX: usize = 44;
/// The length of the longest verdict name, without colour codes.
const VERDICT_WIDTH: usize = 7;

/// Renders the report as text.
pub fn render(report: &Report, colour: bool) -> String {
    let devices = if report.devices.is_empty() { "no disk".to_owned() } else { report.devices.join(", ") };
    let width = |text: &str| text.chars().count().min(COLUMN_MAX);
    let mut table = Table::new("{:<}  {:<}  {:<}  {:<}");
    for item in &report.items {
        let row = Row::new()
            .with_custom_width_cell(paint(item.verdict, colour), VERDICT_WIDTH)
            .with_custom_width_cell(&item.id, width(&item.id))
            .with_custom_width_cell(&item.now, width(&item.now))
            .with_cell(format!("want: {}", item.wanted).trim_end());
        table.add_row(row);
        if matches!(item.verdict, Verdict::Warn | Verdict::Fail | Verdict::Unknown) {
            table.add_heading(format!("           why: {}", item.why));
        }
        if !item.remedy.is_empty() {
            table.add_heading(format!("           do:  {}", item.remedy));
        }
    }
    format!("{} on {devices}\n\n{table}\n{}\n", report.data, summary(report))
}

fn summary(report: &Report) -> String {
    let counts = Verdict::ALL.iter().map(|&verdict| (report.count(verdict), verdict.name()));
    let words: Vec<String> = counts.filter(|(n, _)| *n > 0).map(|(n, name)| format!("{n} {name}")).collect();
    words.join(", ")
}

/// The verdict's name, padded to the width of its column.
fn paint(verdict: Verdict, colour: bool) -> String {
    let word = format!("{:VERDICT_WIDTH$}", verdict.name());
    let code = match verdict {
        Verdict::Ok => 32,
        Verdict::Warn => 33,
        Verdict::Fail => 31,
        Verdict::Absent | Verdict::Unknown | Verdict::Managed => 36,
    };
    if colour { format!("\x1b[{code}m{word}\x1b[0m") } else { word }
}
