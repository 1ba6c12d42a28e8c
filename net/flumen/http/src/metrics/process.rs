//! Process metrics from `/proc`, with the names and types of the Prometheus client libraries. The files are
//! opened once, so that a scrape works even when no file descriptor is free.

use super::{Family, Labels, Value};
use prometheus_client::registry::Unit;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Linux reports process times in hundredths of a second (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;
/// Larger than any of the files.
const TEXT_BYTES_MAX: usize = 8192;

/// The open `/proc` files.
#[derive(Debug)]
pub(crate) struct Process {
    stat: File,
    status: File,
    limits: File,
    /// The boot time, in seconds since the Unix epoch.
    boot_seconds: f64,
}

/// Resource usage at one moment; `None` where the kernel does not report a value.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Usage {
    pub(super) cpu_seconds: Option<f64>,
    pub(super) open_fds: Option<u64>,
    pub(super) max_fds: Option<u64>,
    pub(super) virtual_bytes: Option<u64>,
    pub(super) resident_bytes: Option<u64>,
    pub(super) start_seconds: Option<f64>,
    pub(super) threads: Option<u64>,
}

impl Process {
    /// Opens the files of this process.
    ///
    /// # Errors
    /// `/proc` is not mounted.
    pub(crate) fn this() -> io::Result<Process> {
        let machine = std::fs::read_to_string("/proc/stat")?;
        Ok(Process {
            stat: File::open("/proc/self/stat")?,
            status: File::open("/proc/self/status")?,
            limits: File::open("/proc/self/limits")?,
            boot_seconds: number_after(&machine, "btime").unwrap_or_default() as f64,
        })
    }

    /// The current resource usage.
    pub(crate) fn usage(&self) -> Usage {
        let stat = text(&self.stat);
        let status = text(&self.status);
        let limits = text(&self.limits);
        // The second field is the process name, which can contain any character.
        let fields: Vec<&str> =
            stat.rsplit_once(')').map_or_else(Vec::new, |(_, rest)| rest.split_whitespace().collect());
        let seconds = |field: usize| Some(fields.get(field)?.parse::<f64>().ok()? / TICKS_PER_SECOND);
        let bytes = |name| number_after(&status, name).map(|kib| kib * 1024);
        Usage {
            cpu_seconds: seconds(11).zip(seconds(12)).map(|(user, system)| user + system),
            open_fds: open_fds(),
            max_fds: number_after(&limits, "Max open files"),
            virtual_bytes: bytes("VmSize:"),
            resident_bytes: bytes("VmRSS:"),
            start_seconds: seconds(19).map(|since_boot| self.boot_seconds + since_boot),
            threads: number_after(&status, "Threads:"),
        }
    }
}

/// The current contents of a `/proc` file.
fn text(file: &File) -> String {
    let mut bytes = vec![0; TEXT_BYTES_MAX];
    let len = file.read_at(&mut bytes, 0).unwrap_or_default();
    String::from_utf8_lossy(&bytes[..len]).into_owned()
}

/// The first number after a name at the start of a line.
fn number_after(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// Since Linux 6.2 the directory's size is the number of open descriptors, and reading it needs no
/// descriptor.
fn open_fds() -> Option<u64> {
    const OPEN: &str = "/proc/self/fd";
    match std::fs::metadata(OPEN).ok()?.len() {
        // Exclude the descriptor that lists the directory.
        0 => Some(std::fs::read_dir(OPEN).ok()?.count().saturating_sub(1) as u64),
        count => Some(count),
    }
}

/// The usage as metric families.
pub(super) fn families(usage: &Usage) -> Vec<Family> {
    let one = |name, unit, help, value: Option<Value>| {
        let rows = value.into_iter().map(|value| (Labels::new(), value)).collect();
        Family { name, unit, help, rows }
    };
    vec![
        one(
            "process_cpu",
            Some(Unit::Seconds),
            "Total user and system CPU time",
            usage.cpu_seconds.map(Value::SecondsCounter),
        ),
        one("process_open_fds", None, "Open file descriptors", usage.open_fds.map(Value::Gauge)),
        one(
            "process_max_fds",
            None,
            "Maximum number of open file descriptors",
            usage.max_fds.map(Value::Gauge),
        ),
        one(
            "process_virtual_memory",
            Some(Unit::Bytes),
            "Virtual memory",
            usage.virtual_bytes.map(Value::Gauge),
        ),
        one(
            "process_resident_memory",
            Some(Unit::Bytes),
            "Resident memory",
            usage.resident_bytes.map(Value::Gauge),
        ),
        one(
            "process_start_time",
            Some(Unit::Seconds),
            "Start time of the process since the Unix epoch",
            usage.start_seconds.map(Value::Seconds),
        ),
        one("process_threads", None, "Operating system threads", usage.threads.map(Value::Gauge)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_reports_all_values_and_they_are_consistent() {
        let held: Vec<File> = (0..50).map(|_| File::open("/dev/null").unwrap()).collect();
        let process = Process::this().unwrap();
        let usage = process.usage();
        assert!(usage.open_fds.unwrap() > held.len() as u64 && usage.open_fds <= usage.max_fds, "{usage:?}");
        assert!(usage.resident_bytes.unwrap() > 1 << 20 && usage.resident_bytes < usage.virtual_bytes);
        assert!(usage.threads.unwrap() >= 1 && usage.cpu_seconds.unwrap() >= 0.0);
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs_f64();
        let age = now - usage.start_seconds.unwrap();
        assert!((-1.0..86_400.0).contains(&age), "it started {age} s ago");
        assert_eq!(process.usage().start_seconds, usage.start_seconds, "it stays the same");
    }

    #[test]
    fn limits_are_read_by_their_soft_value() {
        let limits = "Limit                     Soft Limit           Hard Limit           Units     \n\
                      Max open files            1024                 524288               files     \n";
        assert_eq!(number_after(limits, "Max open files"), Some(1024));
        assert_eq!(number_after("Max open files unlimited unlimited files", "Max open files"), None);
    }
}
