//! A small private filesystem for one test. The test reruns itself as a child process in its own mount
//! namespace, so the mount disappears with its last process however the test ends. This needs privileges; if
//! no method works, the test prints a note and is skipped.

#![allow(clippy::print_stderr)]

use crate::common::skip::skip;
use std::path::Path;
use std::process::{Command, Stdio};

/// Tells the child where the small disk is mounted.
const MOUNTED_AT: &str = "FLUMEN_TEST_SMALL_DISK";

/// A way to mount a small filesystem.
struct MountMethod {
    what: &'static str,
    /// Arguments of unshare(1).
    namespace: &'static [&'static str],
    /// Mounts `$MIB` MiB at `$DISK`, with `$IMAGE` as a backing file if needed.
    mount: &'static str,
}

/// Ordered by similarity to a real disk.
const MOUNT_METHODS: [MountMethod; 3] = [
    MountMethod {
        what: "ext4 on a loop device",
        namespace: &["--mount"],
        mount: "truncate -s ${MIB}M \"$IMAGE\" && mkfs.ext4 -q -m 0 \"$IMAGE\" && mount -o loop \"$IMAGE\" \
            \"$DISK\"",
    },
    MountMethod {
        what: "tmpfs",
        namespace: &["--mount"],
        mount: "mount -t tmpfs -o size=${MIB}m none \"$DISK\"",
    },
    MountMethod {
        what: "tmpfs of a user namespace",
        namespace: &["--mount", "--map-root-user"],
        mount: "mount -t tmpfs -o size=${MIB}m none \"$DISK\"",
    },
];

/// A node needs direct I/O, which not every tmpfs supports.
const DIRECT_IO_WORKS: &str =
    "dd if=/dev/zero of=\"$DISK/probe\" bs=4096 count=1 oflag=direct && rm \"$DISK/probe\"";

impl MountMethod {
    /// A shell in its own namespace that mounts the filesystem and then runs `then`.
    fn command(&self, place: &Path, mib: u32, then: &str) -> Command {
        let mut command = Command::new("unshare");
        command.args(self.namespace).args(["--propagation", "private", "sh", "-c"]);
        command.arg(format!("{} && {DIRECT_IO_WORKS} && {then}", self.mount));
        command.env("MIB", mib.to_string());
        command.env("DISK", place.join("disk")).env("IMAGE", place.join("image"));
        command.stdin(Stdio::null());
        command
    }

    fn works(&self, place: &Path, mib: u32) -> bool {
        self.command(place, mib, "true").output().is_ok_and(|output| output.status.success())
    }
}

/// The full name of the test function in which a closure is written: `space::a_test` for
/// `cli::space::a_test::{{closure}}`.
fn test_of<F>(_closure: &F) -> &'static str {
    let (_crate, path) = std::any::type_name::<F>().split_once("::").unwrap();
    path.trim_end_matches("::{{closure}}")
}

/// Runs `body` on a filesystem of `mib` MiB. A test may call this only once, with a closure written in the
/// test function.
pub fn on_small_disk(mib: u32, body: impl FnOnce(&Path)) {
    let name = test_of(&body);
    if let Some(disk) = std::env::var_os(MOUNTED_AT) {
        return body(Path::new(&disk));
    }
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path();
    std::fs::create_dir(place.join("disk")).unwrap();
    let Some(method) = MOUNT_METHODS.iter().find(|method| method.works(place, mib)) else {
        skip("the test may mount neither a loop device nor a tmpfs");
        return;
    };
    eprintln!("{name}: on {}", method.what);
    let mut child = method.command(place, mib, "exec \"$0\" \"$@\"");
    child.arg(std::env::current_exe().unwrap()).args(["--exact", name, "--include-ignored", "--nocapture"]);
    let output = child.env(MOUNTED_AT, place.join("disk")).output().unwrap();
    let printed = super::output_text(&output);
    // A wrong test name would run nothing and pass.
    assert!(output.status.success() && printed.contains("1 passed"), "{}: {printed}", output.status);
}
