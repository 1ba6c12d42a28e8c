# The second drive of a new cluster of one node is pulled, and is still absent after a reboot. Then it is replaced.
if ((BOOT == 1)); then
    mount_drive a
    mount_drive b
    configure 'data = ["/mnt/a/flumen", "/mnt/b/flumen"]' 'shards = 2' 'peer = "127.0.0.1:9300"'
    deploy
    must flumen topic create t --partitions 2
    must write_to_both before
    pid="$(main_pid)"
    qemu device_del b
    must within 90 eval '! device b'
    write_to_both after &>/dev/null
    must within 60 test ! -e "/proc/$pid"
    expect 'the node serves after its second drive is pulled' within 60 is_serving
    touch /host/without-b
    reboot_cleanly
fi
expect 'the node starts at boot without the drive' within 150 is_serving
expect 'the system disk has no data directory' test ! -e /mnt/b/flumen
systemctl stop flumen
expect 'a replacement without its mount is refused' prints 'is not mounted|does not exist' flumen drive replace /mnt/b/flumen --config $CONFIG --accept-loss
insert_drive_b
sed -i '\# /mnt/b #d' /etc/fstab
mount_drive b
must flumen service install
must flumen drive replace /mnt/b/flumen --config $CONFIG --accept-loss
must systemctl start flumen
expect 'the cluster is healthy on the new drive' within 90 flumen cluster check
