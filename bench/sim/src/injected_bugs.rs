//! Injected bugs, which show that the simulator detects real bugs. Each is a small patch with one mistake
//! that is typical for systems of this kind. It is applied to a copy of the sources, which is built and run
//! until an invariant is violated. The sources themselves are never modified.
//!
//! - [`patch`] parses and applies a patch; [`scratch`] manages the copy and its builds.
//! - [`switches`] puts many bugs into one build.
//! - [`search`] runs seeds inside the build with the bug; [`detector`] supervises that process.
//! - [`table`] formats the results.

pub mod detector;
pub mod patch;
pub mod scratch;
pub mod search;
pub mod switches;
pub mod table;
