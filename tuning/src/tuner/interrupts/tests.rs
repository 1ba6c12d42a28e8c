//! Tests of interrupt placement on fixture trees with eight CPUs.

use crate::args::{PlanArgs, RootArgs, TuneProfile};
use crate::check::cpu::parse_list;
use crate::root::Root;

/// Plans for cards with these interrupt names. Returns each interrupt's CPU as one digit, and the notes.
fn placement(cards: &[&str], cores: Option<&str>, files: &[(&str, &str)]) -> (String, String) {
    let directory = tempfile::tempdir().unwrap();
    let root = Root::at(directory.path());
    let put = |path: &str, value: &str| {
        std::fs::create_dir_all(root.path(path).parent().unwrap()).unwrap();
        std::fs::write(root.path(path), value).unwrap();
    };
    put("/sys/devices/system/cpu/online", "0-7");
    files.iter().for_each(|(path, value)| put(path, value));
    let names =
        cards.iter().enumerate().flat_map(|(card, names)| names.split(' ').map(move |name| (card, name)));
    for (irq, (card, name)) in (100..).step_by(8).zip(names) {
        put(&format!("/sys/class/net/eth{card}/device/msi_irqs/{irq}"), "msix");
        put(&format!("/proc/irq/{irq}/smp_affinity_list"), "0-7");
        if name != "?" {
            put(&format!("/sys/kernel/irq/{irq}/actions"), name);
        }
    }
    let args = PlanArgs {
        config: None,
        profile: TuneProfile::Latency,
        data: Vec::new(),
        cores: cores.and_then(parse_list),
        skip: Vec::new(),
        machine: RootArgs { root: root.path("/") },
    };
    let (mut changes, notes) = crate::tuner::plan::plan(&root, &args, &Default::default());
    changes.sort_by_key(|change| change.path.clone());
    (changes.into_iter().map(|change| change.new).collect(), notes.join("\n"))
}

#[test]
fn receive_queues_use_all_spare_cpus_whatever_the_order_of_their_interrupts() {
    for (cards, expected) in [
        (&["virtio0-config virtio0-input.0 virtio0-output.0 virtio0-input.1 virtio0-output.1"][..], "00011"),
        (&["eth0-rx-0 eth0-rx-1 eth0-rx-2 eth0-tx-0 eth0-tx-1 eth0-tx-2"], "010010"),
        (&["mlx5_comp10@pci:3b mlx5_async0@pci:3b mlx5_comp8@pci:3b mlx5_comp9@pci:3b"], "0001"),
        (&["eth0 eth0-TxRx-0", "eth1 eth1-TxRx-0"], "0011"),
    ] {
        assert_eq!(placement(cards, Some("2-7"), &[]).0, expected, "{cards:?}");
    }
    let table = "CPU0\n 100: 7 MSI rx-0\n 108: 0 MSI tx-0\n 116: 0 MSI rx-1\n 124: 0 MSI tx-1";
    assert_eq!(placement(&["? ? ? ?"], Some("2-7"), &[("/proc/interrupts", table)]).0, "0011");
}

#[test]
fn reserved_cpus_get_no_interrupts() {
    for (path, value, expected) in [
        ("/sys/devices/system/cpu/nohz_full", "2-7", "0101"),
        ("/sys/devices/system/cpu/nohz_full", "(null)", "0123"),
        ("/proc/irq/default_smp_affinity", "00,00000041", "0606"),
        ("/proc/cmdline", "ro nohz_full=3-N -- irqaffinity=0", "0120"),
        ("/proc/cmdline", "irqaffinity=\"0,4\"", "0404"),
        ("/proc/cmdline", "isolcpus=managed_irq,nohz,1-7:1/2", "0246"),
        ("/proc/cmdline", "nohz_full=all", ""),
        ("/proc/cmdline", "isolcpus=1-7:1/0", ""),
    ] {
        for cores in [None, Some("0-7")] {
            assert_eq!(placement(&["q0 q1 q2 q3"], cores, &[(path, value)]).0, expected, "{value}");
        }
    }
}

#[test]
fn a_doubtful_choice_of_cores_is_named() {
    for (cores, expected, note) in [
        (Some("50-60"), "", "not tuned: CPU 50 is not online"),
        (Some("2-9"), "01", "CPU 8 is not online"),
        (Some("1-7"), "00", "share one CPU"),
        (None, "01", "may share CPUs with shards"),
    ] {
        let (cpus, notes) = placement(&["q0 q1"], cores, &[]);
        assert!(cpus == expected && notes.contains(note), "{cpus}: {notes}");
    }
}

#[test]
fn the_siblings_of_shards_get_interrupts_only_if_no_other_cpu_is_left() {
    let path = |cpu| format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
    let siblings = Vec::from_iter((0..8).map(|cpu| (path(cpu), format!("{}-{}", cpu & !1, cpu | 1))));
    let files = Vec::from_iter(siblings.iter().map(|(path, list)| (path.as_str(), list.as_str())));
    assert_eq!(placement(&["q0 q1 q2 q3"], Some("2,4"), &files).0, "0167");
    assert_eq!(placement(&["q0 q1 q2 q3"], Some("0,2,4,6"), &files).0, "1357");
}
