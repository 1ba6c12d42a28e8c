# The folder of tiered storage is missing at a start, and returns later.
install -d -o flumen /mnt/archive
configure 'shards = 1'
deploy
expect 'a folder that the unit does not allow is refused with the remedy' prints tiering.folders flumen tiering set file:///mnt/archive
configure 'shards = 1' 'tiering.folders = ["/mnt/archive"]'
must flumen service install
must systemctl restart flumen
echo 'LABEL=absent /mnt/archive ext4 nofail 0 0' >/etc/fstab
expect 'a folder whose drive is not mounted is refused' prints 'not mounted' flumen tiering set file:///mnt/archive
: >/etc/fstab
must flumen tiering set file:///mnt/archive
must flumen topic create t --set remote.storage.enable=true
# Now only the node's own rule keeps it from creating the folder.
chmod 777 /mnt
mv /mnt/archive /mnt/elsewhere
must flumen produce t <<<first
timeout 10 flumen tiering flush &>/dev/null
must flumen service install
expect 'the node starts without its folder' systemctl restart flumen
expect 'it serves its records' prints first flumen consume t --from start --to-end
expect 'the folder is not created' test ! -e /mnt/archive
mv /mnt/elsewhere /mnt/archive
chmod 755 /mnt
expect 'uploads resume without a restart' within 90 timeout 30 flumen tiering flush
