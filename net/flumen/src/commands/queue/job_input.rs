//! The standard input of a `queue consume --exec` command. It has the whole job before the command starts. Otherwise
//! the worker's death would look like the end of the job, and the command could process a part of it.

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::pipe::{fcntl_getpipe_size, fcntl_setpipe_size};
use std::fs::File;
use std::io::{self, Seek, Write};
use std::process::Stdio;

/// A pipe, which some programs check for, or a file in memory if no pipe can hold the job.
pub(super) fn with_job(job: &[u8]) -> io::Result<Stdio> {
    let (reader, mut writer) = io::pipe()?;
    if fcntl_getpipe_size(&writer)? >= job.len() || fcntl_setpipe_size(&writer, job.len()).is_ok() {
        writer.write_all(job)?;
        return Ok(reader.into());
    }
    let mut file = File::from(memfd_create("flumen-job", MemfdFlags::CLOEXEC)?);
    file.write_all(job)?;
    file.rewind()?;
    Ok(file.into())
}
