//! The findings of `tune check` and their report. Data only: `check` collects the findings, and `table`
//! renders them.

use serde::Serialize;

/// The schema version of a [`Report`] in JSON. Adding a field keeps it; changing or removing one increments
/// it.
pub const SCHEMA: u32 = 1;

/// The result of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// As recommended.
    Ok,
    /// Works, at a cost that the finding explains.
    Warn,
    /// A node cannot run here, or its guarantees do not hold.
    Fail,
    /// This machine does not have the setting.
    Absent,
    /// The setting exists, but its value cannot be determined.
    Unknown,
    /// The kernel or hypervisor manages the setting; there is nothing to change here.
    Managed,
}

impl Verdict {
    /// All verdicts, in summary order.
    pub const ALL: [Verdict; 6] =
        [Verdict::Ok, Verdict::Warn, Verdict::Fail, Verdict::Absent, Verdict::Unknown, Verdict::Managed];

    /// The verdict's name.
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Warn => "warn",
            Verdict::Fail => "fail",
            Verdict::Absent => "absent",
            Verdict::Unknown => "unknown",
            Verdict::Managed => "managed",
        }
    }
}

/// One finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Item {
    /// A stable id such as `disk.scheduler:vda`. The part after the colon is the device.
    pub id: String,
    /// A human-readable name.
    pub title: &'static str,
    /// The current value.
    pub now: String,
    /// The recommended value.
    pub wanted: String,
    /// The result.
    pub verdict: Verdict,
    /// Why it matters, in one sentence.
    pub why: &'static str,
    /// The manual fix; empty if none is needed.
    pub remedy: String,
}

impl Item {
    /// A finding whose verdict is `Ok` until [`Item::verdict`] changes it.
    pub fn new(
        id: impl Into<String>,
        title: &'static str,
        wanted: impl Into<String>,
        why: &'static str,
    ) -> Item {
        Item {
            id: id.into(),
            title,
            now: String::new(),
            wanted: wanted.into(),
            verdict: Verdict::Ok,
            why,
            remedy: String::new(),
        }
    }

    /// Sets the current value.
    pub fn now(mut self, now: impl Into<String>) -> Item {
        self.now = now.into();
        self
    }

    /// Sets the verdict.
    pub fn verdict(mut self, verdict: Verdict) -> Item {
        self.verdict = verdict;
        self
    }

    /// Sets the manual fix.
    pub fn remedy(mut self, remedy: impl Into<String>) -> Item {
        self.remedy = remedy.into();
        self
    }

    /// Sets `verdict` and `remedy` unless `fine`.
    pub fn unless(self, fine: bool, verdict: Verdict, remedy: impl Into<String>) -> Item {
        if fine { self } else { self.verdict(verdict).remedy(remedy) }
    }

    /// Marks the setting as absent on this machine.
    pub fn absent(self) -> Item {
        self.now("not here").verdict(Verdict::Absent)
    }

    /// Marks the value as unknown.
    pub fn unknown(self, now: impl Into<String>) -> Item {
        self.now(now).verdict(Verdict::Unknown)
    }
}

/// All findings for one machine and data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// [`SCHEMA`].
    pub schema: u32,
    /// The version of this program.
    pub version: &'static str,
    /// The data directory that was checked.
    pub data: String,
    /// The leaf disks under the data directory.
    pub devices: Vec<String>,
    /// The findings.
    pub items: Vec<Item>,
}

impl Report {
    /// How many findings have this verdict.
    pub fn count(&self, verdict: Verdict) -> usize {
        self.items.iter().filter(|item| item.verdict == verdict).count()
    }

    /// The exit code of `tune check`: 3 with any failure, 1 with a warning when `strict`, else 0.
    pub fn exit_code(&self, strict: bool) -> u8 {
        if self.count(Verdict::Fail) > 0 {
            3
        } else if strict && self.count(Verdict::Warn) > 0 {
            1
        } else {
            0
        }
    }

    /// The finding with this id.
    pub fn item(&self, id: &str) -> Option<&Item> {
        self.items.iter().find(|item| item.id == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(verdicts: &[Verdict]) -> Report {
        let items = verdicts.iter().map(|&v| Item::new("x", "x", "", "").verdict(v)).collect();
        Report { schema: SCHEMA, version: "0", data: String::new(), devices: Vec::new(), items }
    }

    #[test]
    fn exit_code_is_3_for_a_failure_and_1_for_a_warning_only_when_strict() {
        use Verdict::*;
        assert_eq!(report(&[Ok, Absent, Unknown, Managed]).exit_code(true), 0);
        assert_eq!(report(&[Ok, Warn]).exit_code(false), 0);
        assert_eq!(report(&[Ok, Warn]).exit_code(true), 1);
        assert_eq!(report(&[Warn, Fail]).exit_code(true), 3);
        assert_eq!(report(&[Warn, Fail]).exit_code(false), 3);
    }
}
