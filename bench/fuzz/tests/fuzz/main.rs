//! The fuzzer's integration tests.

#![forbid(unsafe_code)]

mod corpus;
mod seeds;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Makes the tests run one at a time: a target's memory limit is measured for the whole process.
fn serial() -> MutexGuard<'static, ()> {
    static SERIAL: Mutex<()> = Mutex::new(());
    SERIAL.lock().unwrap_or_else(PoisonError::into_inner)
}
