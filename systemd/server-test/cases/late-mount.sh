# The data drive appears after systemd's device timeout, before the node's very first start.
if ((BOOT == 1)); then
    mount_drive b /var/lib/flumen
    configure 'shards = 1'
    must flumen service install
    # Only the drop-in remembers the mount point.
    must umount /var/lib/flumen
    mv /etc/fstab fstab && touch /etc/fstab && systemctl daemon-reload
    systemctl start flumen 2>/dev/null
    expect 'the drop-in keeps the node off the system disk' within 20 has_logged 'which is not mounted'
    systemctl stop flumen
    # Only fstab has it.
    mv fstab /etc/fstab && rm -r /etc/systemd/system/flumen*.d
    must systemctl enable flumen
    touch /host/without-b
    reboot_cleanly
fi
expect 'the node waits for its drive' within 120 has_logged 'which is not mounted'
expect 'the system disk stays unformatted' test ! -e /var/lib/flumen/shard-00
insert_drive_b
expect 'the drive is mounted and the node starts, without an operator' within 120 eval 'is_serving && mountpoint /var/lib/flumen'
