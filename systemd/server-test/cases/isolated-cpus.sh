# The kernel has isolcpus=2-7, and `cores` names some of those CPUs.
grep -q isolcpus /proc/cmdline || { echo isolcpus=2-7 >/host/cmdline; reboot_cleanly; }
configure 'cores = [2, 4]'
is_placed() { [[ $(thread_cpus -l) == '2 4' && $(thread_cpus -L) == 0-1 ]]; }
must systemctl start flumen
expect 'only the shards run on the isolated CPUs' is_placed
must flumen service install
must systemctl restart flumen
expect 'the drop-in does not change that' is_placed
systemctl stop flumen
expect '`taskset` still limits the node' prints 'may only use \[0\]' taskset -c 0 flumen start --config $CONFIG --cores 1
