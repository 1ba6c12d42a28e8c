//! The owner of the files that a process of root creates.

use std::io;

/// `_LINUX_CAPABILITY_VERSION_3`, whose sets have two words each.
const CAPABILITY_VERSION: u32 = 0x2008_0522;

#[repr(C)]
struct CapabilityHeader {
    version: u32,
    thread: libc::c_int,
}

#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Capabilities {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

/// Makes the calling thread, and those that it starts later, create files as this user and group. They keep all
/// their privileges, so they can still read the files of root.
///
/// # Errors
/// The process may not change its user.
pub fn create_files_as(user: u32, group: u32) -> io::Result<()> {
    let mut header = CapabilityHeader { version: CAPABILITY_VERSION, thread: 0 };
    let mut sets = [Capabilities::default(); 2];
    // SAFETY: both pointers have the layout that this version requires, and outlive the call.
    if unsafe { libc::syscall(libc::SYS_capget, &raw mut header, sets.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: these calls take no pointers. They report no error, but return the previous id.
    let has_changed = unsafe {
        libc::setfsgid(group);
        libc::setfsuid(user);
        libc::setfsuid(user).cast_unsigned() == user
    };
    if !has_changed {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    // The change has cleared the capabilities that concern files, and has disabled core dumps.
    // SAFETY: as for `capget`.
    if unsafe { libc::syscall(libc::SYS_capset, &raw mut header, sets.as_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: takes no pointers.
    unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 1 as libc::c_ulong) };
    Ok(())
}
