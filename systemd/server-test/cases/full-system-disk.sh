# The system disk fills up, while the data drive has space. The node has no drop-in, like an existing installation.
mount_drive a /var/lib/flumen
configure 'shards = 1'
must systemctl start flumen
sync
fallocate -l "$(df --output=avail -B1 / | tail -1)" /var/log/filler
cat /dev/zero >>/var/log/filler 2>/dev/null
expect 'the node restarts while the system disk is full' systemctl restart flumen
systemctl stop flumen
rm /var/log/filler
: >/etc/fstab
systemctl daemon-reload
must umount /var/lib/flumen
systemctl start flumen 2>/dev/null
expect 'the node does not format its unmounted directory' eval 'has_logged "is empty or missing" && [[ ! -e /var/lib/flumen/shard-00 ]]'
