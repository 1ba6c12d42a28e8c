//! The files of flumen.service, and the syntax of their settings (systemd.syntax(7)).

use super::drop_in::HEADER;
use crate::check::cpu::parse_list;
use crate::root::Root;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// The directory of the operator's units and drop-ins.
pub(super) const LOCAL_UNITS: &str = "/etc/systemd/system";
/// The directories that may have the unit, the strongest first.
const UNIT_DIRECTORIES: [&str; 4] =
    [LOCAL_UNITS, "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];

/// The directories that may have the operator's drop-ins, the strongest first. `systemctl set-property` writes to the
/// first two.
const DROP_IN_DIRECTORIES: [&str; 4] =
    ["/etc/systemd/system.control", "/run/systemd/system.control", LOCAL_UNITS, "/run/systemd/system"];

/// A unit or a drop-in.
pub(super) struct UnitFile {
    pub(super) path: PathBuf,
    pub(super) text: String,
}

impl UnitFile {
    /// The files with this extension in a directory, in the order in which systemd applies them.
    pub(super) fn all_in(root: &Root, directory: &Path, extension: &str) -> Vec<UnitFile> {
        let paths = root.list(directory).into_iter().map(|name| directory.join(name));
        let paths = paths.filter(|path| path.extension().is_some_and(|found| found == extension));
        paths.filter_map(|path| UnitFile::read(root, path)).collect()
    }

    fn read(root: &Root, path: PathBuf) -> Option<UnitFile> {
        Some(UnitFile { text: root.text(&path)?, path })
    }

    /// Each assignment of a key.
    pub(super) fn values(&self, key: &str) -> Vec<String> {
        let lines = logical_lines(&self.text);
        let settings = lines.iter().filter_map(|line| setting(line));
        settings.filter(|(name, _)| *name == key).map(|(_, value)| value.to_owned()).collect()
    }
}

/// flumen.service, if it is installed, and the operator's drop-ins for it.
pub(crate) struct UnitFiles {
    pub(super) unit: Option<UnitFile>,
    pub(super) drop_ins: Vec<UnitFile>,
}

impl UnitFiles {
    pub(crate) fn read(root: &Root) -> UnitFiles {
        let mut units = UNIT_DIRECTORIES.iter().map(|directory| Path::new(directory).join("flumen.service"));
        // systemd applies drop-ins in the order of their names, and of each name only the strongest.
        let mut drop_ins = BTreeMap::new();
        for directory in DROP_IN_DIRECTORIES {
            for file in UnitFile::all_in(root, &Path::new(directory).join("flumen.service.d"), "conf") {
                drop_ins.entry(file.path.file_name().map(ToOwned::to_owned)).or_insert(file);
            }
        }
        UnitFiles {
            unit: units.find_map(|path| UnitFile::read(root, path)),
            drop_ins: drop_ins.into_values().collect(),
        }
    }

    pub(crate) fn is_installed(&self) -> bool {
        self.unit.is_some()
    }

    /// The effective value of a setting that has only one.
    pub(crate) fn value(&self, key: &str) -> Option<String> {
        self.unit.as_ref()?;
        let values = self.unit.iter().chain(&self.drop_ins).flat_map(|file| file.values(key));
        values.last().filter(|value| !value.is_empty())
    }

    /// The CPUs that the operator's drop-ins and, with `is_generated_included`, ours set with a key such as
    /// `CPUAffinity`; empty without a limit. Assignments add up, and an empty one starts again.
    pub(super) fn cpus(&self, key: &str, is_generated_included: bool) -> BTreeSet<usize> {
        let files =
            self.drop_ins.iter().filter(|file| is_generated_included || !file.text.starts_with(HEADER));
        let mut cpus = BTreeSet::new();
        for value in self.unit.iter().chain(files).flat_map(|file| file.values(key)) {
            if value.is_empty() {
                cpus.clear();
            }
            let listed = parse_list(&value.replace(char::is_whitespace, ",")).unwrap_or_default();
            cpus.extend(listed.into_iter().map(usize::from));
        }
        cpus
    }

    /// The user that the node runs as.
    pub(crate) fn user(&self) -> String {
        self.value("User").unwrap_or_else(|| "flumen".to_owned())
    }
}

/// The configuration file that flumen.service starts its node with, if the unit names one literally.
pub fn configuration_of_unit(root: &Root) -> Option<PathBuf> {
    let command = words(&UnitFiles::read(root).value("ExecStart")?.replace("--config=", "--config "));
    let file = command.into_iter().skip_while(|word| word != "--config").nth(1)?;
    (file.starts_with('/') && !file.contains(['$', '%'])).then(|| file.into())
}

/// The lines of a file, with each continuation joined to its start.
fn logical_lines(text: &str) -> Vec<String> {
    let mut lines = vec![String::new()];
    for line in text.lines() {
        let current = lines.last_mut().expect("the list is never empty");
        match line.trim_end().strip_suffix('\\').filter(|_| !line.trim_start().starts_with(['#', ';'])) {
            Some(start) => current.extend([start, " "]),
            None => {
                current.push_str(line);
                lines.push(String::new());
            }
        }
    }
    lines.pop_if(|last| last.is_empty());
    lines
}

/// The key and the value of a line that is no comment.
pub(super) fn setting(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.split_once('=').filter(|_| !line.trim_start().starts_with(['#', ';']))?;
    Some((key.trim(), value.trim()))
}

/// The words of a list of paths, without their quotes and escapes.
pub(super) fn words(value: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    let unescaped = value.replace("%%", "%");
    let mut chars = unescaped.chars();
    while let Some(char) = chars.next() {
        let word = words.last_mut().expect("the list is never empty");
        match char {
            '\\' => word.extend(chars.next()),
            '"' | '\'' if quote.is_none() => quote = Some(char),
            _ if quote == Some(char) => quote = None,
            _ if quote.is_none() && char.is_whitespace() => words.push(String::new()),
            _ => word.push(char),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// A text without control characters as one word of a list.
pub(super) fn word(text: &str) -> String {
    let text = text.replace('%', "%%");
    if !text.contains(|char: char| char.is_whitespace() || "\"'\\".contains(char)) {
        return text;
    }
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// A path other than `/` in the name of a unit, as `systemd-escape --path` derives it.
pub(super) fn escaped(point: &Path) -> String {
    let mut name = String::new();
    for byte in point.to_string_lossy().trim_matches('/').bytes() {
        let is_plain =
            byte.is_ascii_alphanumeric() || b":_".contains(&byte) || (byte == b'.' && !name.is_empty());
        match byte {
            b'/' => name.push('-'),
            _ if is_plain => name.push(byte.into()),
            _ => drop(write!(name, "\\x{byte:02x}")),
        }
    }
    name
}
