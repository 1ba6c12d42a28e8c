//! What the helpers do with files: one blocking call, which owns file and buffer until it is over.

use crate::executor::Transfer;
use crate::real::blocking;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

/// Writes what is left of the buffer, or a part of it, with these `RWF_` flags.
pub(crate) fn write(mut transfer: Transfer, flags: i32) -> (io::Result<usize>, Transfer) {
    let (fd, position) = (transfer.file.as_raw_fd(), transfer.at());
    let written = blocking::write(fd, transfer.next(), position, flags);
    (written, transfer)
}

/// Reads into what is left of the buffer, or a part of it.
pub(crate) fn read(mut transfer: Transfer) -> (io::Result<usize>, Transfer) {
    let (file, position) = (transfer.file.clone(), transfer.at());
    let got = file.read_at(transfer.next(), position);
    (got, transfer)
}
