# Three secured nodes of the previous release get the new package, and restart in turn under load.
# Node 1 is flumen.service, with a handwritten drop-in that requires its drive. The others run under copies of the packaged unit.
readonly UNITS=(flumen flumen-2 flumen-3)
copy_units() {
    for node in 2 3; do
        sed "s#flumen\.toml#flumen-$node.toml#; s#flumen-node#&-$node#" /usr/lib/systemd/system/flumen.service \
            >"/etc/systemd/system/flumen-$node.service"
    done
    systemctl daemon-reload
}
# Connects to the node in `node`.
admin() { flumen --credentials production/admin --server "127.0.0.$node" "$@"; }

mount_drive a
install_package previous
must flumen security init production --hosts 127.0.0.1,127.0.0.2,127.0.0.3
for node in 3 2 1; do
    host="127.0.0.$node"
    cp -r "production/$host" "/etc/flumen/security-$node"
    configure "data = '$( ((node == 1)) && echo /mnt/a/flumen || echo "/var/lib/flumen/$node")'" "security = '/etc/flumen/security-$node'" \
        "kafka = '$host:9092'" "native = '$host:9644'" "peer = '$host:9300'" 'shards = 1' \
        'initial_cluster = "1=127.0.0.1:9300,2=127.0.0.2:9300,3=127.0.0.3:9300"'
    ((node == 1)) || mv $CONFIG "/etc/flumen/flumen-$node.toml"
done
chown -R root:flumen /etc/flumen && chmod -R g+rX /etc/flumen
install -d -o flumen -g flumen -m 700 /mnt/a/flumen
install -D /dev/stdin /etc/systemd/system/flumen.service.d/data-directory.conf -m 644 <<'END'
[Unit]
RequiresMountsFor=/mnt/a/flumen
[Service]
ReadWritePaths=/mnt/a/flumen
END
copy_units
must systemctl start "${UNITS[@]}"
must within 120 admin topic create t --partitions 4 --if-not-exists
mapfile -t settings < <(grep -v '^#' production/admin/librdkafka.properties | grep =)
python3 /host/producer.py /host/upgrade-acks 0.1 bootstrap.servers=127.0.0.1 "${settings[@]}" &
has_progress() { local before; before="$(wc -l </host/upgrade-acks)"; within 120 eval '(($(wc -l </host/upgrade-acks) > before + 20))'; }
must within 120 test -s /host/upgrade-acks

pid="$(main_pid)"
install_package flumen
copy_units
expect 'the installation leaves the node running' test "$(main_pid)" = "$pid"
for node in 1 2 3; do
    must within 180 admin cluster check --restart
    expect "node $node restarts with its earlier files" systemctl restart "${UNITS[node - 1]}"
    expect 'the producer continues' has_progress
done
expect 'the check warns of the earlier drop-in' prints '^warn +service.drop_in .*data-directory.conf' flumen tune check
node=1
must rm /etc/systemd/system/flumen.service.d/data-directory.conf
must flumen service install
expect 'the new drop-in replaces it' prints '^ok +service.drop_in' flumen tune check
must within 180 admin cluster check --restart
must systemctl restart flumen
kill $!
must within 180 admin cluster check
must admin cluster finalize
expect 'every acknowledged record is at its offset' has_all_acks /host/upgrade-acks -b 127.0.0.1 -F production/admin/librdkafka.properties
