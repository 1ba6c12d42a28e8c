//! The node as a systemd service: the drop-in that a configuration needs, and the guard against a missing mount.
//!
//! The unit must never stop a node that could serve, so it requires no mount and no path. The node itself refuses
//! to use a directory whose drive is not mounted, and systemd retries it.

mod drop_in;
mod install;
mod mounts;
mod prepare;
mod root_paths;
#[cfg(test)]
mod tests;
mod unit_files;

pub use drop_in::{DropIn, ServiceNeeds};
pub use install::{Installation, install};
pub use mounts::ExpectedMounts;
pub use prepare::prepare;
pub use root_paths::is_written_only_by_root;
pub use unit_files::configuration_of_unit;

pub(crate) use install::problems;
pub(crate) use prepare::ids_of;
pub(crate) use unit_files::UnitFiles;
