# XFS on the second drive shuts down, as it does after a failed log write. It stays mounted, and each access fails.
# The parent of the second mount point is `/`, which must stay read-only.
for point in /mnt/a /data; do
    mount_drive b
    mount_drive a $point
    configure "data = ['/mnt/b/flumen', '$point/flumen']" 'shards = 2' 'peer = "127.0.0.1:9300"'
    deploy
    must flumen topic create t --partitions 2
    pid="$(main_pid)"
    must xfs_io -x -c shutdown $point
    write_to_both after &>/dev/null
    must within 60 test ! -e "/proc/$pid"
    expect "the node serves without $point" within 90 is_serving
    expect 'the status names the drive' prints "$point/flumen.*failed|failed.*$point/flumen" flumen status
    for path in / /var /etc; do
        expect "$path is read-only for the node" prints ^ro findmnt --task "$(main_pid)" -no VFS-OPTIONS --target $path
    done
    systemctl stop flumen
    umount -q /mnt/b $point
    : >/etc/fstab
    rm /var/lib/flumen-node/environment
done
