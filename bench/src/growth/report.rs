//! The report of `bench growth`: time and memory by size, as JSON, text and HTML. Does no I/O.

use super::workloads::{Measurement, Step};
use crate::measure::RoundStats;
use crate::report::plot::{self, Line};
use crate::report::{MachineInfo, html, units};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt::Write;

/// The allowed cost factor for ten times the size. The excess over ten allows for noise.
const TENFOLD_MAX: f64 = 12.5;

/// One size of a curve.
#[derive(Clone, Debug, Serialize)]
struct Point {
    size: u64,
    seconds: RoundStats,
    cpu_seconds: RoundStats,
    resident_bytes: RoundStats,
    disk_seconds: Option<RoundStats>,
}

/// One step of a workload at all sizes.
#[derive(Clone, Debug, Serialize)]
struct Curve {
    what: &'static str,
    /// The unit of the sizes.
    unit: &'static str,
    points: Vec<Point>,
    /// The ratio of the largest size to a tenth of it, within each round.
    tenfold_time: RoundStats,
    tenfold_cpu: RoundStats,
    tenfold_memory: RoundStats,
    /// The disk baseline's ratio of the largest size to a tenth of it, for steps whose size is in bytes.
    tenfold_disk: Option<RoundStats>,
    holds: bool,
}

/// One run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    bench: &'static str,
    curves: Vec<Curve>,
    machine: MachineInfo,
}

impl Curve {
    /// `found` has each size once per round, in round order.
    fn of(step: Step, found: &[Measurement]) -> Option<Curve> {
        let of_step = || found.iter().filter(|one| one.step == step);
        let at = |size: u64| of_step().filter(move |one| one.size == size);
        let sizes: Vec<u64> = of_step().map(|one| one.size).collect::<BTreeSet<_>>().into_iter().collect();
        let seconds = |one: &Measurement| one.seconds;
        let memory = |one: &Measurement| one.resident_bytes as f64;
        let cpu = |one: &Measurement| one.cpu_seconds;
        let point = |&size: &u64| {
            let of = |get: fn(&Measurement) -> f64| RoundStats::of(at(size).map(get));
            let disk_seconds = RoundStats::of(at(size).filter_map(|one| one.disk_seconds));
            Some(Point {
                size,
                seconds: of(seconds)?,
                cpu_seconds: of(cpu)?,
                resident_bytes: of(memory)?,
                disk_seconds,
            })
        };
        let [.., tenth, largest] = sizes[..] else { return None };
        let rounds = || at(largest).zip(at(tenth));
        let tenfold = |get: fn(&Measurement) -> f64| {
            RoundStats::of(rounds().map(|(much, little)| get(much) / get(little).max(1e-9)))
        };
        let tenfold_disk = RoundStats::of(
            rounds().filter_map(|(much, little)| Some(much.disk_seconds? / little.disk_seconds?)),
        );
        let tenfold_time = tenfold(seconds)?;
        let tenfold_cpu = tenfold(cpu)?;
        let tenfold_memory = tenfold(memory)?;
        let holds = tenfold_time.median.max(tenfold_memory.median) <= TENFOLD_MAX;
        let points = sizes.iter().map(point).collect::<Option<_>>()?;
        Some(Curve {
            what: step.0,
            unit: step.1,
            points,
            tenfold_time,
            tenfold_cpu,
            tenfold_memory,
            tenfold_disk,
            holds,
        })
    }

    fn size(&self, size: u64) -> String {
        if self.unit == "bytes" { units::bytes(size as f64) } else { format!("{size} {}", self.unit) }
    }

    fn title(&self) -> String {
        format!("{}: {}", self.unit, self.what)
    }

    fn verdict(&self) -> String {
        let times = |of: RoundStats| format!("{:.1} ({:.1}–{:.1})", of.median, of.min, of.max);
        let time = times(self.tenfold_time);
        let memory = times(self.tenfold_memory);
        let verdict = if self.holds { "holds" } else { "MISSED" };
        let cpu = times(self.tenfold_cpu);
        let disk =
            self.tenfold_disk.map(|disk| format!(". The bare disk took {} times as long", times(disk)));
        let disk = disk.unwrap_or_default();
        format!(
            "ten times the size: {time} times the time, {memory} times the memory; at most {TENFOLD_MAX}: \
             {verdict}. Without its waits: {cpu} times the node's CPU time{disk}"
        )
    }

    /// Size, time, CPU time and memory of each point.
    fn rows(&self) -> impl Iterator<Item = [String; 4]> {
        self.points.iter().map(|Point { size, seconds, cpu_seconds, resident_bytes, disk_seconds }| {
            let disk =
                disk_seconds.map(|disk| format!(", the bare disk {:.2} s", disk.median)).unwrap_or_default();
            let time = format!("{:.2} s ({:.2}–{:.2}){disk}", seconds.median, seconds.min, seconds.max);
            [
                self.size(*size),
                time,
                format!("{:.2} s", cpu_seconds.median),
                units::bytes(resident_bytes.median),
            ]
        })
    }

    fn section(&self, page: &mut String) {
        let line = |get: fn(&Point) -> f64| -> Vec<(f64, f64)> {
            let first = get(&self.points[0]).max(1e-9);
            self.points.iter().map(|point| (point.size as f64, get(point) / first)).collect()
        };
        let mut all = vec![
            ("time", line(|point| point.seconds.median)),
            ("memory", line(|point| point.resident_bytes.median)),
            ("work", line(|point| point.size as f64)),
        ];
        if self.tenfold_disk.is_some() {
            all.push((
                "the bare disk's time",
                line(|point| point.disk_seconds.map_or(0.0, |disk| disk.median)),
            ));
        }
        let lines = all.iter().zip(0..).map(|((name, points), colour)| Line {
            name,
            bold: colour == 0,
            colour,
            points,
        });
        let lines: Vec<_> = lines.collect();
        let svg = plot::growth(&lines, |size| self.size(size as u64));
        let _ = write!(
            page,
            "<section><h2>{}</h2><p>{}</p><figure>{svg}",
            html::escape(&self.title()),
            self.verdict()
        );
        html::legend(page, &lines);
        let _ = write!(
            page,
            "</figure><table class=\"narrow\"><tr><th>size</th><th>time</th><th>CPU</th><th>memory</th></tr>"
        );
        for row in self.rows() {
            let _ = write!(page, "<tr><td>{}</td></tr>", row.join("</td><td>"));
        }
        let _ = write!(page, "</table></section>");
    }
}

impl Report {
    pub(super) fn of(found: &[Measurement], machine: MachineInfo) -> Report {
        let is_first =
            |(at, one): &(usize, &Measurement)| found[..*at].iter().all(|before| before.step != one.step);
        let curves =
            found.iter().enumerate().filter(is_first).filter_map(|(_, one)| Curve::of(one.step, found));
        Report { bench: "growth", curves: curves.collect(), machine }
    }

    /// Whether every step scales at most linearly.
    pub(crate) fn holds(&self) -> bool {
        self.curves.iter().all(|curve| curve.holds)
    }

    /// The report as JSON.
    pub(crate) fn json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a report is plain data")
    }

    /// The report as text for a terminal.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        for curve in &self.curves {
            let _ = writeln!(text, "{}", curve.title());
            for [size, time, cpu, memory] in curve.rows() {
                let _ = writeln!(text, "  {size:>18} {time:>52} {cpu:>10} of CPU {memory:>10}");
            }
            let _ = writeln!(text, "  {}\n", curve.verdict());
        }
        text
    }

    /// The report as a self-contained HTML page.
    pub(crate) fn page(&self) -> String {
        let mut page = html::begin("flumen bench growth");
        let _ = write!(
            page,
            "<header><h1>flumen bench growth</h1><p class=\"sub\">Medians of the rounds, as multiples of the \
             smallest size's; both axes logarithmic.</p></header>"
        );
        self.curves.iter().for_each(|curve| curve.section(&mut page));
        let _ = write!(page, "<section class=\"facts\">");
        html::machine(&mut page, &self.machine);
        page + "</section></main></body></html>"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three rounds of a step whose time and memory are these powers of its size, on a machine that gets
    /// slower each round.
    fn report(time: i32, memory: i32) -> Report {
        let rounds = [1.0, 2.0, 40.0].into_iter().flat_map(|slow| [100, 1, 10].map(|size| (slow, size)));
        let one = |(slow, size): (f64, u64)| Measurement {
            step: Step("count", "sheep"),
            size,
            seconds: slow * (size as f64).powi(time),
            cpu_seconds: size as f64,
            resident_bytes: size.pow(memory as u32),
            disk_seconds: (time > 1).then_some(slow * (size as f64).powi(3)),
        };
        Report::of(&rounds.map(one).collect::<Vec<_>>(), MachineInfo::default())
    }

    #[test]
    fn superlinear_growth_misses_the_target_but_a_slow_round_does_not() {
        assert!(report(1, 1).holds() && report(0, 0).holds());
        assert!(!report(2, 1).holds() && !report(1, 2).holds());
        assert!(
            report(2, 0)
                .text()
                .contains("100.0 (100.0–100.0) times the time, 1.0 (1.0–1.0) times the memory")
        );
    }

    #[test]
    fn cpu_time_is_reported_separately_from_elapsed_time() {
        assert!(
            report(2, 0)
                .text()
                .contains("MISSED. Without its waits: 10.0 (10.0–10.0) times the node's CPU time")
        );
    }

    #[test]
    fn the_disk_baseline_is_shown_for_steps_that_have_one() {
        let with = report(2, 0);
        let without = report(1, 0);
        assert!(with.text().contains("The bare disk took 1000.0 (1000.0–1000.0) times as long"));
        assert!(with.text().contains("the bare disk 2000.00 s") && with.page().contains("the bare disk"));
        assert!(!without.text().contains("bare") && !without.page().contains("the bare disk"));
    }

    #[test]
    fn the_page_plots_time_and_memory_against_the_size() {
        let page = report(1, 0).page();
        let lines = page.lines().filter(|element| element.starts_with("<polyline"));
        let is_curve = |line: &&str| !line.contains("stroke-width=\"1\"");
        let curves = Vec::from_iter(lines.filter(is_curve).map(|line| line.split("points=").nth(1)));
        let [time, memory, work, ..] = curves[..] else { panic!("a curve is missing from {page}") };
        assert!(time == work && memory != work);
        assert!(page.lines().any(|label| label == "100 sheep") && !page.contains("NaN"));
    }
}
