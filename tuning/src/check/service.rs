//! Checks of the node's configuration file and of the drop-in of its unit.

use super::NodeFacts;
use crate::item::{Item, Verdict};
use crate::root::Root;
use crate::service::{self, UnitFiles};

/// The findings that apply to this machine.
pub(super) fn items(root: &Root, unit: &UnitFiles, node: &NodeFacts) -> Vec<Item> {
    let configuration = node.unreadable.as_ref().map(|cause| {
        Item::new(
            "service.config",
            "Node configuration",
            "readable",
            "It names the data directories, so no disk is checked without it.",
        )
        .now(cause)
        .verdict(Verdict::Warn)
        .remedy("Correct the file, run this command as root, or pass --data.")
    });
    let drop_in = node.service.as_ref().filter(|_| unit.is_installed()).map(|needs| {
        let item = Item::new(
            "service.drop_in",
            "Drop-in of flumen.service",
            "matches the configuration",
            "It lets the service use its drives, folders and CPUs, and keep running when one of them fails.",
        );
        match service::problems(root, unit, needs).into_iter().next() {
            Some(problem) => item.now(problem.description).verdict(Verdict::Warn).remedy(problem.remedy),
            None => item.now("current"),
        }
    });
    configuration.into_iter().chain(drop_in).collect()
}
