//! File operations that run on helper threads. Each is one blocking call that owns its file and buffer until
//! it returns.

use crate::executor::Transfer;
use crate::real::blocking;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

/// Writes some or all of the remaining buffer, with these `RWF_` flags.
pub(crate) fn write(mut transfer: Transfer, flags: i32) -> (io::Result<usize>, Transfer) {
    let fd = transfer.file.as_raw_fd();
    let position = transfer.at();
    let written = blocking::write(fd, transfer.next(), position, flags);
    (written, transfer)
}

/// Reads into some or all of the remaining buffer.
pub(crate) fn read(mut transfer: Transfer) -> (io::Result<usize>, Transfer) {
    let file = transfer.file.clone();
    let position = transfer.at();
    let got = file.read_at(transfer.next(), position);
    (got, transfer)
}
