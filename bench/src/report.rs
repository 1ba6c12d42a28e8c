//! Report rendering: one run as JSON, HTML, SVG or a text table. Only [`progress`] writes to the terminal.
//! Results are computed in `measure`, never here.

pub mod document;
pub mod html;
pub mod machine;
pub mod plot;
pub mod progress;
pub mod svg;
pub mod table;
pub(crate) mod units;

pub use document::{Document, PartReport};
pub use machine::MachineInfo;
