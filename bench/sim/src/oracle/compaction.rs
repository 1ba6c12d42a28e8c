//! The invariants of a compacted partition. They compare what a node stores or serves with the complete
//! history of the partition, and share no logic with the cleaner.

mod history;
mod reads;
mod replica;

pub use history::{History, Record, Retention};
pub use reads::Consumer;
pub use replica::{check_replica, stored_offsets};

use super::{Invariant, Violation};

fn violated<T>(invariant: Invariant, detail: String) -> Result<T, Violation> {
    Err(Violation { invariant, detail })
}
