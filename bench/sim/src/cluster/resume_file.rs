//! The resume file of a long run: one line per finished seed, so that the run can continue after an
//! interruption. Failed seeds are run again first.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;

/// The recorded progress of a run.
#[derive(Debug, Default)]
pub(super) struct ResumeFile {
    file: Option<File>,
    /// The first seed of the run.
    pub(super) first: u64,
    /// Seeds that passed.
    pub(super) clean: BTreeSet<u64>,
    /// Seeds that failed the last time they ran.
    pub(super) broken: BTreeSet<u64>,
    /// The total run time so far.
    pub(super) spent: Duration,
}

impl ResumeFile {
    /// Progress that is kept in memory only.
    pub(super) fn new(first: u64) -> ResumeFile {
        ResumeFile { first, ..ResumeFile::default() }
    }

    /// Resumes the run in a file, or starts one there at seed `first`. `about` describes all other parameters
    /// that affect a seed.
    pub(super) fn open(path: &Path, about: &str, first: u64) -> io::Result<ResumeFile> {
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let head = format!("flumen-sim {about}, from seed ");
        let mut text = String::new();
        if file.read_to_string(&mut text)? == 0 {
            text = format!("{head}{first}\n");
            file.write_all(text.as_bytes())?;
        }
        // A line without a newline was being written when the run was killed.
        let whole = &text[..text.rfind('\n').map_or(0, |end| end + 1)];
        let other = || {
            io::Error::other(format!("the file does not belong to a run with {about}; choose another file"))
        };
        let resumed = ResumeFile::parse(whole, &head).ok_or_else(other)?;
        file.set_len(whole.len() as u64)?;
        Ok(ResumeFile { file: Some(file), ..resumed })
    }

    fn parse(text: &str, head: &str) -> Option<ResumeFile> {
        let mut lines = text.lines();
        let mut resumed = ResumeFile::new(lines.next()?.strip_prefix(head)?.parse().ok()?);
        for line in lines {
            let mut words = line.split(' ');
            let spent_ms = words.next()?.parse().ok()?;
            let seed = words.next()?.parse().ok()?;
            resumed.take(seed, words.next()? == "clean", Duration::from_millis(spent_ms));
        }
        Some(resumed)
    }

    fn take(&mut self, seed: u64, is_clean: bool, spent: Duration) {
        self.spent = spent;
        self.broken.remove(&seed);
        let set = if is_clean { &mut self.clean } else { &mut self.broken };
        set.insert(seed);
    }

    /// Records a finished seed and the total run time so far.
    pub(super) fn note(&mut self, seed: u64, is_clean: bool, spent: Duration) -> io::Result<()> {
        self.take(seed, is_clean, spent);
        let line = format!("{} {seed} {}\n", spent.as_millis(), if is_clean { "clean" } else { "broken" });
        self.file.as_mut().map_or(Ok(()), |file| file.write_all(line.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_killed_in_the_middle_of_a_line_resumes_with_its_failed_seeds() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut resumed = ResumeFile::open(file.path(), "all", 7).unwrap();
        for (seed, is_clean) in [(7, true), (9, false), (10, false), (9, true)] {
            resumed.note(seed, is_clean, Duration::from_secs(seed)).unwrap();
        }
        io::Seek::seek(&mut file, io::SeekFrom::End(0)).unwrap();
        file.write_all(b"12000 8 cle").unwrap();
        ResumeFile::open(file.path(), "all", 99).unwrap().note(11, true, Duration::from_secs(20)).unwrap();
        let resumed = ResumeFile::open(file.path(), "all", 99).unwrap();
        assert_eq!((resumed.first, resumed.spent), (7, Duration::from_secs(20)));
        assert_eq!((resumed.clean, resumed.broken), ([7, 9, 11].into(), [10].into()));
    }

    #[test]
    fn an_unrelated_file_is_rejected_and_left_unchanged() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"notes\nand more").unwrap();
        assert!(ResumeFile::open(file.path(), "all", 1).is_err());
        assert_eq!(std::fs::read_to_string(file.path()).unwrap(), "notes\nand more");
    }
}
