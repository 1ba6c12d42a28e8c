# The service's user writes every file that it can, and the unit's root step obeys none of them.
as_user() { setpriv --reuid flumen --regid flumen --clear-groups "$@"; }
configure 'shards = 1'
deploy
systemctl stop flumen

as_user sh -ec 'cd /var/lib/flumen-node && mkdir bin
    printf "#!/bin/sh\n/usr/bin/touch /root/was-root\n" >bin/id && chmod +x bin/id
    echo PATH=/var/lib/flumen-node/bin:/usr/bin >>environment'
must systemctl start flumen
expect 'root runs no program of the user' test ! -e /root/was-root
systemctl stop flumen

# An operator has given the configuration to the user.
mkdir /mnt/of-root
chown flumen $CONFIG
as_user sh -c "echo 'data = \"/mnt/of-root\"' >>$CONFIG"
systemctl start flumen 2>/dev/null
expect 'the journal has the remedy' within 20 has_logged 'a user other than root can change'
expect 'root gives no directory away' test "$(stat -c %U /mnt/of-root)" = root
systemctl stop flumen

chown root $CONFIG
must flumen service install
systemctl start flumen 2>/dev/null
expect 'the marker still forbids an empty directory' within 20 has_logged 'delete /var/lib/flumen-node/environment'
rm /var/lib/flumen-node/environment
expect 'the node starts without the marker' within 60 is_serving
