# The folder of tiered storage is a mount point directly below `/`, and hangs like that of a dead NFS server.
mkdir /data
must mount -t tmpfs archive /data
configure 'shards = 1' 'tiering.folders = ["/data"]'
deploy
must umount /data
# No program serves this FUSE filesystem.
must modprobe fuse
exec 3<>/dev/fuse
must mount --internal-only -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other hung /data
expect 'the node starts without the folder' timeout 120 systemctl restart flumen
