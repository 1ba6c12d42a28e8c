# The tune commands inspect the node's drive, here a multipath one, and the service uses their profile.
mount_drive c
configure 'data = "/mnt/c/flumen"' 'shards = 2'
must mount -o remount,nobarrier /mnt/c
expect 'the check finds the missing barriers and the missing drop-in' \
    prints 'drop-in is missing.*fail +fs.barriers' eval 'flumen tune check 2>&1 | tr "\n" " "'
must mount -o remount,barrier /mnt/c
must flumen service install
queue="$(echo /sys/block/nvme*c*n*/queue)"
echo mq-deadline >"$queue/scheduler"
expect 'the check finds the scheduler of the hidden queue' prints '^warn +disk.scheduler.*mq-deadline' flumen tune check
must ip link set eth0 up
must systemctl start flumen-tune
expect 'the hidden queue is tuned' eval 'grep -qF "[none]" $queue/scheduler && grep -qx 2 $queue/nomerges'
# The emulation causes pressure.
expect 'no warning remains' eval '! flumen tune check 2>/dev/null | grep -E "^(warn|fail)" | grep -v pressure'

expect 'the probe names the drive' prints "^/mnt/c/flumen on $(basename "$(device c)")" flumen tune probe --case-ms 10 --rounds 1 --file-mib 16
must systemctl start flumen
expect 'the service uses the profile' prints 'found the device profile' log
shards="$(thread_cpus -l)"
interrupts="$(for irq in $(ls /sys/class/net/eth0/device/msi_irqs 2>/dev/null); do cat /proc/irq/"$irq"/smp_affinity_list; done | xargs)"
echo "the shards are on CPUs $shards, and the network interrupts on: $interrupts"
expect 'the shards are beside their drive' test "$shards" = '4 6'
expect 'the interrupts are on the other NUMA node' eval '[[ $interrupts =~ ^[0-3\ ]+$ ]]'
