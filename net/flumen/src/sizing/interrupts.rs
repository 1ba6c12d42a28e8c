//! Which CPU a disk answers. A disk with one queue interrupts one CPU, and a core on any other hears of each write later, by a
//! second interrupt. Only reads: where interrupts go is the operator's business.

use flumen_tuning::Root;
use std::path::Path;

/// The one CPU that takes this disk's interrupts. None where each CPU may have a queue of its own, or nothing is told.
pub(super) fn cpu_of(root: &Root, disk: &str) -> Option<usize> {
    let block = Path::new("/sys/block").join(disk);
    if root.list(block.join("mq")).len() != 1 {
        return None;
    }
    // They are those of the controller, somewhere above the disk; some of them are for other things than its queue.
    let device = root.resolve(block.join("device"))?;
    let numbers =
        device.ancestors().map(|above| root.list(above.join("msi_irqs"))).find(|all| !all.is_empty())?;
    let busiest = numbers.into_iter().max_by_key(|number| count(root, number))?;
    root.text(format!("/proc/irq/{busiest}/effective_affinity_list"))?.parse().ok()
}

/// How often an interrupt has come.
fn count(root: &Root, number: &str) -> u64 {
    let by_cpu = root.text(format!("/sys/kernel/irq/{number}/per_cpu_count")).unwrap_or_default();
    by_cpu.split(',').filter_map(|count| count.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// The CPU of a virtual disk whose queue interrupts CPU 3, on a machine with these files instead or besides.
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
            let place = machine.path().join(path);
            fs::create_dir_all(place.parent().unwrap()).unwrap();
            fs::write(place, format!("{text}\n")).unwrap();
        }
        let link = machine.path().join("sys/block/vda/device");
        std::os::unix::fs::symlink("../../devices/pci/2/virtio1", link).unwrap();
        cpu_of(&Root::at(machine.path()), "vda")
    }

    #[test]
    fn a_disk_with_one_queue_answers_the_cpu_that_its_busiest_interrupt_goes_to_now() {
        assert_eq!(cpu_with(&[]), Some(3));
    }

    #[test]
    fn no_cpu_is_nearer_to_a_disk_with_more_queues_or_whose_interrupt_goes_to_several() {
        assert_eq!(cpu_with(&[("sys/block/vda/mq/1/cpu_list", "2, 3")]), None);
        for cpus in ["0-3", "0,2", ""] {
            assert_eq!(cpu_with(&[("proc/irq/36/effective_affinity_list", cpus)]), None);
        }
    }
}
