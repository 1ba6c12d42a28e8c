//! Lookup of the CPU that handles a disk's interrupts. A disk with one queue interrupts one CPU, and any
//! other core learns of each completed write later, through a second interrupt. This module only reads;
//! interrupt affinity is left to the operator.

use flumen_tuning::Root;
use std::path::Path;

/// The single CPU that handles this disk's interrupts. `None` if the disk has several queues or the kernel
/// does not report it.
pub(super) fn cpu_of(root: &Root, disk: &str) -> Option<usize> {
    let block = Path::new("/sys/block").join(disk);
    if root.list(block.join("mq")).len() != 1 {
        return None;
    }
    // The interrupts belong to the disk's controller, an ancestor in sysfs. Some of them are not for its I/O
    // queue.
    let device = root.resolve(block.join("device"))?;
    let numbers =
        device.ancestors().map(|above| root.list(above.join("msi_irqs"))).find(|all| !all.is_empty())?;
    let busiest = numbers.into_iter().max_by_key(|number| count(root, number))?;
    root.text(format!("/proc/irq/{busiest}/effective_affinity_list"))?.parse().ok()
}

/// How many times an interrupt has fired.
fn count(root: &Root, number: &str) -> u64 {
    let by_cpu = root.text(format!("/sys/kernel/irq/{number}/per_cpu_count")).unwrap_or_default();
    by_cpu.split(',').filter_map(|count| count.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// The result for a virtual disk whose queue interrupts CPU 3, with these files added or replaced.
    fn cpu_with(changed: &[(&str, &str)]) -> Option<usize> {
        let usual = [
            ("sys/block/vda/mq/0/cpu_list", "0, 1, 2, 3"),
            ("sys/devices/pci/2/virtio1/status", "0xf"),
            ("sys/devices/pci/2/msi_irqs/35", "msix"),
            ("sys/devices/pci/2/msi_irqs/36", "msix"),
            ("sys/devices/pci/2/msi_irqs/37", "msix"),
            ("sys/kernel/irq/35/per_cpu_count", "1,0,0,0"),
            ("sys/kernel/irq/36/per_cpu_count", "0,9000,0,20"),
            ("proc/irq/35/effective_affinity_list", "0"),
            ("proc/irq/36/effective_affinity_list", "3"),
            ("proc/irq/37/effective_affinity_list", "2"),
        ];
        let machine = tempfile::tempdir().unwrap();
        for (path, text) in usual.iter().chain(changed) {
            let file_path = machine.path().join(path);
            fs::create_dir_all(file_path.parent().unwrap()).unwrap();
            fs::write(file_path, format!("{text}\n")).unwrap();
        }
        let link = machine.path().join("sys/block/vda/device");
        std::os::unix::fs::symlink("../../devices/pci/2/virtio1", link).unwrap();
        cpu_of(&Root::at(machine.path()), "vda")
    }

    #[test]
    fn a_single_queue_disk_maps_to_the_cpu_of_its_busiest_interrupt() {
        assert_eq!(cpu_with(&[]), Some(3));
    }

    #[test]
    fn a_disk_with_several_queues_or_interrupt_cpus_maps_to_no_cpu() {
        assert_eq!(cpu_with(&[("sys/block/vda/mq/1/cpu_list", "2, 3")]), None);
        for cpus in ["0-3", "0,2", ""] {
            assert_eq!(cpu_with(&[("proc/irq/36/effective_affinity_list", cpus)]), None);
        }
    }
}
