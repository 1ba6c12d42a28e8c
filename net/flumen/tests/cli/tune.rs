//! Tests of `flumen tune`. The one on the real kernel has a root directory that links only to a loop device
//! and a network namespace of its own. Without the privileges for those it is skipped.

use crate::common::skip::skip;
use crate::common::{FLUMEN, assert_output, flumen, output_text};
use std::process::Command;

const SCRIPT: &str = r#"
truncate -s 8M image
device=$(losetup --find --show image)
queue=/sys/block/${device#/dev/}/queue
trap '"$0" tune undo --root .; losetup --detach $device' EXIT
echo started
mkdir -p proc/{self,sys/net/{core,ipv4}} sys/{dev/block,devices/loop0}
echo '1 1 7:0 / / rw - ext4 /dev/loop0 rw' >proc/self/mountinfo
ln -s ../../devices/loop0 sys/dev/block/7:0
ln -s $queue sys/devices/loop0/queue
files=(proc/sys/net/{core/somaxconn,ipv4/tcp_{rmem,slow_start_after_idle}})
for file in ${files[@]}; do ln -s /$file $file; done
echo 128 >${files[0]}
echo 4096 8192 65536 >${files[1]}
echo mq-deadline >$queue/scheduler || true
state() { cat ${files[@]} $queue/{scheduler,nomerges,rq_affinity}; }
before=$(state)
"$0" tune plan --root .
[ "$(state)" = "$before" ]
"$0" tune apply --root .
"$0" tune apply --root . --profile throughput
state
for delay in {001..040}; do
    "$0" tune undo --root . >/dev/null
    [ "$(state)" = "$before" ]
    timeout --foreground --signal KILL 0.$delay "$0" tune apply --root . >/dev/null || true
done
"#;

#[test]
fn a_real_kernel_takes_the_settings_and_undo_restores_them_after_kills() {
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new("unshare")
        .args(["--net", "bash", "-ec", SCRIPT, FLUMEN])
        .current_dir(&directory)
        .output()
        .unwrap();
    let text = output_text(&output);
    if !text.starts_with("started") {
        return skip(&format!("no loop device or network namespace: {text}"));
    }
    let expected = ["somaxconn: 128 → 4096", "\n4096\n4096\t8192\t16777216\n0\n", "[none]"];
    assert!(output.status.success() && expected.iter().all(|part| text.contains(part)), "{text}");
}

#[test]
fn cores_and_data_come_from_the_nodes_configuration_unless_flags_set_them() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().to_str().unwrap();
    let put = |path: &str, text: &str| {
        let file = directory.path().join(path);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, text).unwrap();
        file.display().to_string()
    };
    let plan = |flags: &[&str]| flumen(&[&["tune", "plan", "--root", root], flags].concat());
    put("sys/devices/system/cpu/online", "0-7");
    put("sys/class/net/eth0/device/msi_irqs/9", "msix");
    put("proc/irq/9/smp_affinity_list", "0-7");
    assert_output(&plan(&[]), 0, "under /var/lib/flumen;");
    put("etc/flumen/flumen.toml", "cores = '0-2'");
    assert_output(&plan(&[]), 0, "0-7 → 3");
    // A node would need --http for this file.
    let file = put("node.toml", "cores = [0, 1]\ndata = ['/a', '/b']\nconsole = 'on'");
    assert_output(&plan(&["--config", &file]), 0, "0-7 → 2");
    assert_output(&plan(&["--config", &file]), 0, "under /b;");
    assert_output(&plan(&["--config", &file, "--cores", "0-4"]), 0, "0-7 → 5");
    assert_output(&plan(&["--config", &file, "--data", "/c,/d"]), 0, "under /d;");
    assert!(output_text(&flumen(&["tune", "check", "--root", root, "--config", &file])).contains("\n/b on "));
    put("etc/flumen/flumen.toml", "data = '/e'");
    assert_output(&flumen(&["tune", "check", "--root", root]), 0, "/e on ");
    let invalid = put("etc/flumen/flumen.toml", "coers = 1");
    assert_output(&plan(&[]), 0, "ignoring the node's configuration");
    assert_output(&plan(&["--config", &invalid]), 78, "unknown key");
    assert_output(&flumen(&["tune", "plan", "--root", &format!("{root}/missing")]), 64, "existing directory");
}
