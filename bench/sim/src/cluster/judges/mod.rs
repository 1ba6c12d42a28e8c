//! What only several machines can break. Each judge takes facts and says what does not fit; it asks nobody.

mod copies;
mod disks;
mod loans;
mod terms;

pub(super) use copies::{Wanted, judge as judge_copies};
pub(super) use disks::Disks;
pub(super) use loans::{Delivery, Loans, Word};
pub(super) use terms::Terms;
