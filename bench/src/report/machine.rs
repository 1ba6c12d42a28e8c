//! A description of the machine: kernel, CPUs, memory, disk and filesystem, read from `/proc` and `/sys`. A
//! value that the kernel does not report is `unknown`, never a guess.

use flumen_tuning::{Mount, Root};
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;

/// The machine on which a benchmark ran.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineInfo {
    /// `Linux 6.18.44`.
    pub kernel: String,
    /// The processor's name.
    pub cpu: String,
    /// CPUs that this process may use.
    pub cpus: usize,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// The disk under the data: `vda, scheduler mq-deadline, write back cache, no FUA`.
    pub disk: String,
    /// Its `major:minor`, to find its counters; empty when unknown.
    pub device: String,
    /// `ext4 (rw,relatime)`.
    pub filesystem: String,
}

impl MachineInfo {
    /// Reads the description. `dir` selects the disk and the filesystem.
    pub fn read(dir: &Path, cpus: usize) -> MachineInfo {
        let root = Root::system();
        let dir = fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
        let mount = Mount::of(&root, &dir);
        let device = mount.as_ref().map_or(String::new(), |mount| mount.device.to_owned());
        MachineInfo {
            kernel: format!("Linux {}", or_unknown(text("/proc/sys/kernel/osrelease").trim())),
            cpu: or_unknown(field(&text("/proc/cpuinfo"), "model name")),
            cpus,
            memory_bytes: root.memory_bytes().unwrap_or(0),
            disk: mount.as_ref().map_or_else(|| "unknown".into(), disk),
            filesystem: mount
                .map_or_else(|| "unknown".into(), |m| format!("{} ({})", m.filesystem, m.options.join(","))),
            device,
        }
    }

    /// Names and values, for tables.
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        vec![
            ("kernel", self.kernel.clone()),
            ("processor", self.cpu.clone()),
            ("CPUs allowed", self.cpus.to_string()),
            ("memory", super::units::bytes(self.memory_bytes as f64)),
            ("disk", self.disk.clone()),
            ("filesystem", self.filesystem.clone()),
        ]
    }
}

/// Describes a block device. A partition uses its parent's queue settings.
fn disk(mount: &Mount) -> String {
    let node = format!("/sys/dev/block/{}", mount.device);
    let queue = |name: &str| {
        let own = text(&format!("{node}/queue/{name}"));
        let found = if own.is_empty() { text(&format!("{node}/../queue/{name}")) } else { own };
        found.trim().to_owned()
    };
    let name = mount.source.rsplit('/').next().unwrap_or(&mount.source);
    let schedulers = queue("scheduler");
    let scheduler = schedulers.split(['[', ']']).nth(1).unwrap_or("unknown");
    let fua = if queue("fua") == "1" { "FUA" } else { "no FUA" };
    format!("{name}, scheduler {scheduler}, {} cache, {fua}", or_unknown(&queue("write_cache")))
}

fn text(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn or_unknown(value: &str) -> String {
    if value.is_empty() { "unknown".to_owned() } else { value.to_owned() }
}

/// The value of the first `name : value` line.
fn field<'a>(text: &'a str, name: &str) -> &'a str {
    let lines = text.lines().filter_map(|line| line.split_once(':'));
    lines.filter(|(key, _)| key.trim() == name).map(|(_, value)| value.trim()).next().unwrap_or("")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_by_their_whole_name() {
        let text = "model\t\t: 17\nmodel name\t: A CPU: fast\nMemTotal:  1024 kB\n";
        assert_eq!(field(text, "model name"), "A CPU: fast");
    }
}
