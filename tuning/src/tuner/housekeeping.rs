//! The housekeeping CPUs: those that the administrator has not reserved, and that may therefore handle
//! interrupts.

use crate::check::cpu::{CPUS, parse_list};
use crate::root::Root;
use std::collections::BTreeSet;

/// The CPUs that a file lists; none if it is missing.
pub(super) fn listed(root: &Root, path: &str) -> BTreeSet<u16> {
    root.text(path).and_then(|list| parse_list(&list)).unwrap_or_default()
}

/// The error says why no CPU is known to be free.
pub(super) fn cpus(root: &Root) -> Result<BTreeSet<u16>, String> {
    let [online, possible, isolated, tickless] =
        ["online", "possible", "isolated", "nohz_full"].map(|name| listed(root, &format!("{CPUS}/{name}")));
    let last = *possible.last().or(online.last()).ok_or(format!("failed to read {CPUS}/online"))?;
    let mut usable = &(&online - &isolated) - &tickless;
    if let Some(default) = root.text("/proc/irq/default_smp_affinity").and_then(|mask| parse_mask(&mask)) {
        usable = &usable & &default;
    }
    // sysfs omits some reservations, such as `isolcpus=managed_irq,…`.
    let command_line = root.text("/proc/cmdline").unwrap_or_default().replace('"', "");
    let parameters = command_line.split_whitespace().take_while(|word| *word != "--");
    for (name, list) in parameters.filter_map(|word| word.split_once('=')) {
        let named = || {
            parse_parameter(list, last).ok_or(format!("failed to parse the kernel parameter {name}={list}"))
        };
        match name {
            "isolcpus" | "nohz_full" | "nohz-full" => usable = &usable - &named()?,
            "irqaffinity" => usable = &usable & &named()?,
            _ => {}
        }
    }
    if usable.is_empty() {
        Err("isolcpus, nohz_full and irqaffinity reserve all CPUs".into())
    } else {
        Ok(usable)
    }
}

/// Parses a hexadecimal mask such as `ff,00000003`.
fn parse_mask(mask: &str) -> Option<BTreeSet<u16>> {
    let digits: Vec<u32> =
        mask.replace(',', "").chars().rev().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    let bits = digits.iter().flat_map(|digit| (0..4).map(move |bit| (digit >> bit) & 1 == 1));
    Some((0..=u16::MAX).zip(bits).filter_map(|(cpu, is_set)| is_set.then_some(cpu)).collect())
}

/// Parses a list on the kernel command line. `N` is the last CPU, and `0-7:2/4` is the first two of every
/// four.
fn parse_parameter(list: &str, last: u16) -> Option<BTreeSet<u16>> {
    let list = list.replace("all", "0-N").replace('N', &last.to_string());
    let mut cpus = BTreeSet::new();
    for part in list.split(',').skip_while(|flag| flag.starts_with(char::is_lowercase)) {
        let (range, stride) = part.split_once(':').unwrap_or((part, "1/1"));
        let (used, size) = stride.split_once('/')?;
        let used: usize = used.parse().ok()?;
        let size: std::num::NonZeroUsize = size.parse().ok()?;
        cpus.extend(
            parse_list(range)?
                .into_iter()
                .enumerate()
                .filter(|(at, _)| *at % size < used)
                .map(|(_, cpu)| cpu),
        );
    }
    Some(cpus)
}
