# A start by root leaves the directory to the service, and a reload reports an invalid file.
configure 'shards = 1'
write() { head -c 600000 /dev/zero | tr '\0' x | timeout 60 flumen produce t; }
by_hand() {
    flumen start --config $CONFIG &>hand.log &
    must within 120 grep ^ready hand.log
    must flumen topic create t --if-not-exists
    must write
    kill $! && wait $!
}
by_hand
expect 'the service takes over a directory that root has formatted' eval 'systemctl start flumen && write'
systemctl stop flumen
by_hand
expect 'a later start by root leaves no file of root' test -z "$(find /var/lib/flumen -user root)"
expect 'the service accepts records' eval 'systemctl start flumen && write'

expect 'a valid file reloads' systemctl reload flumen
echo 'coers = 2' >>$CONFIG
expect 'an invalid file fails the reload' eval '! systemctl -q reload flumen'
expect 'the journal has the cause' within 10 has_logged 'keeps its previous configuration'
expect 'the node still serves' write

# An operator has given the mount point to the service's user, or keeps a strict umask.
systemctl stop flumen
mkdir /mnt/given && chown flumen: /mnt/given
for data in /mnt/given/flumen /mnt/new/parent/flumen; do
    rm /var/lib/flumen-node/environment
    configure 'shards = 1' "data = \"$data\""
    (umask 077 && must flumen service install)
    expect "the service starts on $data" systemctl restart flumen
done
configure 'data = "/root/flumen"'
expect 'a parent that the user cannot enter is named' prints 'may not enter /root' flumen service install
cp $CONFIG other.toml
expect 'the file of another node is refused' prints 'would break it' flumen service install --config other.toml
