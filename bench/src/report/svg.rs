//! The latency plot as a standalone SVG file with a legend, for use in documents.

use super::document::Document;
use super::html::{escape, latency_lines};
use super::plot::{self, HEIGHT, LEFT, WIDTH};
use std::fmt::Write;

/// The light theme of `page.css`, without CSS variables, which many SVG viewers do not support.
const STYLE: &str = "text{font:13px sans-serif;fill:#16202c}.tick,.dim{fill:#5d6b7a}\
    .grid{stroke:#e9edf2}.strong{stroke:#cbd3dc}\
    .line{fill:none;stroke-width:1.7;stroke-linejoin:round}.bold{stroke-width:3}.dashed{stroke-dasharray:6 4}\
    .s0{stroke:#2160d8}.s1{stroke:#d9730d}.s2{stroke:#0b8a5f}.s3{stroke:#8b3fd1}\
    .s4{stroke:#c92a3e}.s5{stroke:#0c8fa8}.s6{stroke:#6b7684}.s7{stroke:#c2318f}";
const ROW_HEIGHT: f64 = 20.0;

/// Renders latency by percentile, or returns `None` if no part has latencies.
pub fn latency_plot(document: &Document) -> Option<String> {
    let lines = latency_lines(document);
    let plot = plot::percentiles(&lines);
    if plot.is_empty() {
        return None;
    }
    let height = HEIGHT + ROW_HEIGHT * (lines.len() + 1) as f64;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" width=\"{WIDTH}\" \
         height=\"{height}\"><style>{STYLE}</style><rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\
         <svg width=\"{WIDTH}\" height=\"{HEIGHT}\">{plot}</svg>"
    );
    let mut y = HEIGHT;
    for line in &lines {
        let part = document.parts.iter().find(|part| part.name == line.name);
        let about = escape(part.map_or("", |part| &part.about));
        let class = plot::class(line.colour);
        let name = escape(line.name);
        let _ = write!(svg, "<path class=\"line bold {class}\" d=\"M{LEFT} {}h22\"/>", y - 4.0);
        let _ = write!(svg, "<text x=\"{}\" y=\"{y}\">{name}: {about}</text>", LEFT + 30.0);
        y += ROW_HEIGHT;
    }
    let Document { bench, rounds, started, machine, .. } = document;
    let source = format!(
        "flumen bench {bench}, all {rounds} rounds together, {started}, {} CPUs, {}",
        machine.cpus, machine.kernel
    );
    let _ = writeln!(svg, "<text class=\"dim\" x=\"{LEFT}\" y=\"{y}\">{}</text></svg>", escape(&source));
    Some(svg)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::document::tests::example;

    #[test]
    fn the_plot_is_standalone_and_has_an_escaped_legend_entry_per_part() {
        let mut document = example();
        document.parts[0].about = "a<b".into();
        let svg = latency_plot(&document).unwrap();
        assert!(svg.starts_with("<svg xmlns=") && !svg.contains("var("));
        assert_eq!(svg.matches("<svg").count(), svg.matches("</svg>").count());
        for part in &document.parts {
            assert!(svg.contains(&format!(">{}: ", part.name)), "{}", part.name);
        }
        assert!(svg.contains("a&lt;b"));
    }

    #[test]
    fn a_run_without_latencies_has_no_plot() {
        let mut document = example();
        document.parts.clear();
        assert_eq!(latency_plot(&document), None);
    }
}
