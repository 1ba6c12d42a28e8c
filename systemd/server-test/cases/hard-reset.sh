# The machine is reset while a producer writes small and large records to XFS and ext4, and the drives swap their slots.
# The emulated drives keep their write cache, so only the guest's memory is lost.
if ((BOOT == 1)); then
    mount_drive a
    mount_drive b
    configure 'data = ["/mnt/a/flumen", "/mnt/b/flumen"]' 'shards = 4'
    must flumen service install
    must flumen tune probe --case-ms 10 --rounds 1 --file-mib 16
    # The kernel probes the drives in parallel, so a swap does not always rename them.
    sed -i 's/^name = "nvme.*/name = "nvme9n1"/' /mnt/a/flumen/device-profile.toml
    must systemctl enable --now flumen
    must flumen topic create t --partitions 4 --set segment.bytes=2MiB
    sync
    python3 /host/producer.py /host/acks 0 bootstrap.servers=127.0.0.1 &
    must within 300 grep ' 1000 ' /host/acks
    touch /host/swap-drives
    reset_hard
fi
expect 'the node starts at boot' within 300 is_serving
expect 'the profile applies to the renamed drive' prints 'found the device profile' log
expect 'every acknowledged record is at its offset' has_all_acks /host/acks -b 127.0.0.1
