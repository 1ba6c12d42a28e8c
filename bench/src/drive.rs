//! Load generators and the target trait that they drive. The open-loop generator measures latency at a given
//! rate, and the closed-loop generator measures maximum throughput. Neither knows what the target is.

mod clock;
pub mod closed;
pub mod open;
pub mod target;
pub mod timeline;

pub use closed::{ClosedLoop, run_closed, run_count};
pub use open::{OpenLoop, OpenLoopRun, run_open};
pub use target::{SendOutcome, Target};
pub use timeline::Timeline;
