//! The text that the quickstart produces: the given file, otherwise a world-readable system log, otherwise
//! machine information from `/proc`. It never picks an authentication log, or one that may name a user.

use crate::commands::lines::{Lines, Utf16Converter};
use flumen_model::{Code, Error, Result};
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::Path;

/// Package and boot logs: real text without user data. The general system log is excluded, because it may
/// contain authentication events.
const LOGS: &[&str] = &[
    "/var/log/dpkg.log",
    "/var/log/dnf.log",
    "/var/log/dnf.rpm.log",
    "/var/log/pacman.log",
    "/var/log/zypper.log",
    "/var/log/yum.log",
    "/var/log/emerge.log",
    "/var/log/apk.log",
    "/var/log/apt/history.log",
    "/var/log/apt/term.log",
    "/var/log/alternatives.log",
    "/var/log/bootstrap.log",
    "/var/log/dpkg.log.1",
    "/var/log/boot.log",
    "/var/log/Xorg.0.log",
    "/var/log/fontconfig.log",
];
/// The fallback if there is no such log: machine information that is the same for every user.
const KERNEL: &[&str] = &["/proc/cpuinfo", "/proc/meminfo", "/proc/vmstat", "/proc/interrupts", "/proc/stat"];
/// A log with fewer lines is not representative.
const LINES_MIN: usize = 20;
/// The maximum number of bytes read from a file. It is enough for any measurement, and fits in memory.
const TEXT_BYTES_MAX: u64 = 64 << 20;
/// A longer line would not fit into a batch of the default size.
const LINE_BYTES_MAX: usize = 512 * 1024;

/// The lines to produce.
#[derive(Debug)]
pub(crate) struct Source {
    /// The name to display.
    pub(crate) name: String,
    /// Whether the file was truncated.
    pub(crate) truncated: bool,
    text: Vec<u8>,
    lines: Vec<Range<usize>>,
}

impl Source {
    /// Reads the given file, or picks one on this machine.
    pub(crate) fn choose(file: Option<&Path>) -> Result<Source> {
        match file {
            Some(path) => Source::read(path),
            None => Source::of_machine(LOGS, KERNEL),
        }
    }

    fn of_machine(logs: &[&str], kernel: &[&str]) -> Result<Source> {
        let readable = logs.iter().filter_map(|path| Source::read(Path::new(path)).ok());
        let mut candidates = readable.filter(|source| source.lines.len() >= LINES_MIN);
        if let Some(source) = candidates.next() {
            return Ok(source);
        }
        let mut text = Vec::new();
        let mut used = Vec::new();
        for path in kernel {
            if read_bounded(Path::new(path), &mut text).is_ok() {
                used.push(*path);
            }
        }
        Source::of_text(used.join(", "), false, text).map_err(|_| {
            Error::new(
                Code::InvalidRequest,
                "no readable log found on this machine; specify a text file: `flumen quickstart FILE`",
            )
        })
    }

    fn read(path: &Path) -> Result<Source> {
        let mut text = Vec::new();
        let truncated = read_bounded(path, &mut text).map_err(|error| {
            Error::new(Code::InvalidRequest, format!("failed to read {}: {error}", path.display()))
        })?;
        if truncated {
            // Drop the incomplete last line.
            let last_line_end = text.iter().rposition(|&byte| byte == b'\n').map_or(0, |at| at + 1);
            text.truncate(last_line_end);
        }
        Source::of_text(path.display().to_string(), truncated, text)
    }

    fn of_text(name: String, truncated: bool, text: Vec<u8>) -> Result<Source> {
        let invalid = |what: String| Error::new(Code::InvalidRequest, format!("{name} {what}"));
        let mut lines = Vec::new();
        let mut reader = Lines::new(&text[..], &*name);
        while let Some(line) = reader.next()? {
            let bytes = line.len();
            if bytes > LINE_BYTES_MAX {
                return Err(invalid(format!(
                    "has a line of {bytes} bytes (line {}), which is too long; specify a text file",
                    reader.number()
                )));
            }
            let end = reader.bytes() as usize;
            let start = end - bytes - usize::from(text[end - 1] == b'\n');
            lines.push(start..start + bytes);
        }
        if lines.is_empty() {
            return Err(invalid("has no lines; specify a text file".to_owned()));
        }
        Ok(Source { name, truncated, text, lines })
    }

    /// A source from text in memory.
    #[cfg(test)]
    pub(crate) fn for_test(text: &[u8]) -> Source {
        Source::of_text("test".to_owned(), false, text.to_vec()).unwrap()
    }

    /// The number of lines; at least one.
    pub(crate) fn len(&self) -> u64 {
        self.lines.len() as u64
    }

    /// The size of the text.
    pub(crate) fn bytes(&self) -> u64 {
        self.text.len() as u64
    }

    /// The line at an index, starting at 0 and wrapping around at the end of the file.
    pub(crate) fn line(&self, number: u64) -> &[u8] {
        &self.text[self.lines[(number % self.len()) as usize].clone()]
    }
}

/// Appends a file to `text`, up to `TEXT_BYTES_MAX` in total. Returns whether it was truncated.
fn read_bounded(path: &Path, text: &mut Vec<u8>) -> std::io::Result<bool> {
    // Opening a directory would succeed, and reading a pipe could block forever.
    let kind = std::fs::metadata(path)?;
    if !kind.is_file() {
        return Err(std::io::Error::other("not a regular file"));
    }
    let left = TEXT_BYTES_MAX.saturating_sub(text.len() as u64);
    Utf16Converter::new(File::open(path)?).take(left + 1).read_to_end(text)?;
    let truncated = text.len() as u64 > TEXT_BYTES_MAX;
    text.truncate(TEXT_BYTES_MAX as usize);
    Ok(truncated)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// The usual names of authentication logs.
    const NEVER: &[&str] = &[
        "auth", "secure", "btmp", "wtmp", "utmp", "lastlog", "faillog", "sudo", "syslog", "messages",
        "journal", "audit",
    ];

    #[test]
    fn no_authentication_log_is_ever_chosen() {
        for log in LOGS {
            for name in NEVER {
                assert!(!log.contains(name), "{log}");
            }
        }
    }

    #[test]
    fn lines_repeat_exactly_as_they_are_in_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        fs::write(&path, b"one\n\nthree\r\n\xfffour").unwrap();
        let source = Source::choose(Some(&path)).unwrap();
        assert_eq!((source.len(), source.truncated), (4, false));
        let lines: Vec<&[u8]> = (0..6).map(|number| source.line(number)).collect();
        assert_eq!(lines, [&b"one"[..], b"", b"three\r", b"\xfffour", b"one", b""]);
    }

    #[test]
    fn a_file_with_a_utf_16_mark_is_converted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, b"\xff\xfe\x0a\x4e\n\0").unwrap();
        let source = Source::choose(Some(file.path())).unwrap();
        assert_eq!((source.len(), source.line(0)), (1, "上".as_bytes()));
    }

    #[test]
    fn an_empty_missing_or_special_file_is_refused_by_name() {
        let directory = tempfile::tempdir().unwrap();
        let empty = directory.path().join("empty");
        fs::write(&empty, "").unwrap();
        for path in [empty.as_path(), directory.path(), Path::new("/nowhere/at/all"), Path::new("/dev/zero")]
        {
            let error = Source::choose(Some(path)).unwrap_err();
            assert!(error.message.contains(&path.display().to_string()), "{error}");
        }
    }

    #[test]
    fn the_first_log_with_enough_lines_is_chosen_otherwise_proc_files() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, lines: usize| {
            let path = directory.path().join(name);
            fs::write(&path, "line\n".repeat(lines)).unwrap();
            path.display().to_string()
        };
        let short = write("short", 3);
        let long = write("long", 30);
        assert_eq!(Source::of_machine(&["/none", &short, &long], &[]).unwrap().name, long);
        let kernel = Source::of_machine(&["/none", &short], &["/none", &short, &long]).unwrap();
        assert_eq!((kernel.name, kernel.lines.len()), (format!("{short}, {long}"), 33));
        let error = Source::of_machine(&["/none"], &["/none"]).unwrap_err();
        assert!(error.message.contains("quickstart FILE"), "{error}");
    }
}
