//! What came of the mutants: counts by folder, and which survivors a person has judged already. Pure.

use super::build::Site;
use super::evaluate::Verdict;
use std::collections::{BTreeMap, BTreeSet};

/// Survivors that change nothing that is promised, each with the reason.
#[derive(Clone, Debug, Default)]
pub struct KnownSurvivors(BTreeSet<String>);

impl KnownSurvivors {
    /// Reads lines `FILE FUNCTION: WHAT # WHY`, as survivors are printed, with a reason behind.
    ///
    /// # Errors
    /// A line without a reason.
    pub fn parse(text: &str) -> Result<KnownSurvivors, String> {
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let known = lines.map(|line| match line.rsplit_once(" # ") {
            Some((mutant, _)) => Ok(mutant.trim_end().to_string()),
            None => Err(format!("no reason stands behind: {line}")),
        });
        Ok(KnownSurvivors(known.collect::<Result<_, _>>()?))
    }

    /// Whether a person has called this mutant harmless.
    pub fn has(&self, site: &Site) -> bool {
        self.0.contains(&site.name())
    }
}

/// Counts of a folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    made: u32,
    reached: u32,
    killed: u32,
    equivalent: u32,
}

/// The table as Markdown: a row for each folder, and one for all.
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
