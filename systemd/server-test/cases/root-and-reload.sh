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
