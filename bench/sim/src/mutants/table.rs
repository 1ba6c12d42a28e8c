//! The mutation testing results: counts by folder, and the list of known equivalent mutants.

use super::build::Site;
use super::evaluate::Verdict;
use std::collections::{BTreeMap, BTreeSet};

/// Survivors that are known not to affect any guarantee.
#[derive(Clone, Debug, Default)]
pub struct KnownSurvivors(BTreeSet<String>);

impl KnownSurvivors {
    /// Parses lines of the form `FILE FUNCTION: WHAT # WHY`: a survivor as printed, followed by the reason.
    ///
    /// # Errors
    /// A line has no reason.
    pub fn parse(text: &str) -> Result<KnownSurvivors, String> {
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let known = lines.map(|line| match line.rsplit_once(" # ") {
            Some((mutant, _)) => Ok(mutant.trim_end().to_string()),
            None => Err(format!("the line has no reason: {line}")),
        });
        Ok(KnownSurvivors(known.collect::<Result<_, _>>()?))
    }

    /// Whether the mutant is listed as equivalent.
    pub fn has(&self, site: &Site) -> bool {
        self.0.contains(&site.name())
    }
}

/// The counts of one folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    made: u32,
    reached: u32,
    killed: u32,
    equivalent: u32,
}

/// The results as a Markdown table: one row per folder, and a total.
pub fn markdown(done: &[(&Site, Verdict)], known: &KnownSurvivors) -> String {
    let mut folders: BTreeMap<String, Counts> = BTreeMap::new();
    for (site, verdict) in done.iter().filter(|(_, verdict)| *verdict != Verdict::Unfit) {
        let folder = site.file.parent().unwrap_or(&site.file).display().to_string();
        for row in [folder, "~".to_string()] {
            let counts = folders.entry(row).or_default();
            counts.made += 1;
            counts.reached += u32::from(*verdict != Verdict::NotReached);
            counts.killed += u32::from(matches!(verdict, Verdict::Killed(_)));
            counts.equivalent += u32::from(!matches!(verdict, Verdict::Killed(_)) && known.has(site));
        }
    }
    let mut out =
        String::from("| folder | made | reached | killed | equivalent | left |\n|---|--:|--:|--:|--:|--:|\n");
    for (folder, Counts { made, reached, killed, equivalent }) in folders {
        let folder = if folder == "~" { "all".to_string() } else { format!("`{folder}`") };
        let left = made - killed - equivalent;
        out += &format!("| {folder} | {made} | {reached} | {killed} | {equivalent} | {left} |\n");
    }
    out
}
