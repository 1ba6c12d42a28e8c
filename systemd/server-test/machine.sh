# Sourced by `run`: the emulated server. It has 8 CPUs (two NUMA nodes of two cores with SMT), 4 GiB, and a network card
# that is connected to nothing. It uses no KVM, so times in the guest mean nothing.
#
#   drive a   NVMe with blocks of 4096 bytes
#   drive b   NVMe that can be pulled
#   drive c   multipath NVMe on NUMA node 1
#
# The guest sees $work/host as /host. These files in it change the next boot: `cmdline` has more kernel parameters,
# `swap-drives` exchanges the slots of a and b, and `without-b` leaves b out.

readonly BOOT_SECONDS_MAX=3600

# Boots until the guest has run all cases.
run_machine() {
    qemu-img create -q -f qcow2 -F raw -b "$image/root.img" "$work/root.qcow2"
    truncate -s 2G "$work"/{a,b,c}.img
    mkfifo "$work/monitor.in"
    touch "$work"/{monitor.out,host/{again,cmdline,results}}
    while rm "$work/host/again" 2>/dev/null; do
        (cd "$work" && boot | relay) || break
    done
    [[ -e $work/host/finished ]] || { tail -40 "$work/console.log"; echo 'the guest has stopped before its last case' >&2; return 1; }
}

stop_machine() {
    [[ ! -s $work/pid ]] || kill "$(<"$work/pid")" 2>/dev/null || true
}

boot() {
    local slots=(1 2)
    [[ ! -e host/swap-drives ]] || slots=(2 1)
    local drives=(
        -device pcie-root-port,id=slot1,bus=pcie.0,chassis=1 -device pcie-root-port,id=slot2,bus=pcie.0,chassis=2
        -device "nvme,id=a,serial=a,drive=a,bus=slot${slots[0]},logical_block_size=4096,physical_block_size=4096"
        -device pxb-pcie,id=far,bus=pcie.0,bus_nr=128,numa_node=1 -device pcie-root-port,id=slot3,bus=far,chassis=3
        -device nvme-subsys,id=subsystem -device nvme,id=c,serial=c,subsys=subsystem,bus=slot3 -device nvme-ns,drive=c,bus=c
    )
    [[ -e host/without-b ]] || drives+=(-device "nvme,id=b,serial=b,drive=b,bus=slot${slots[1]}")
    for name in a b c; do drives+=(-drive "file=$name.img,id=$name,if=none,format=raw,cache=unsafe"); done
    local parameters='console=ttyS0 quiet panic=-1 mitigations=off nowatchdog no_timer_check tsc=reliable cryptomgr.notests net.ifnames=0'
    timeout --foreground "$BOOT_SECONDS_MAX" qemu-system-x86_64 -nodefaults -display none -no-reboot -pidfile pid \
        -machine q35 -accel tcg,thread=multi -cpu max,vendor=GenuineIntel,la57=off -smp 8,sockets=2,cores=2,threads=2 -m 4G \
        -object memory-backend-ram,id=m0,size=2G -numa node,memdev=m0,cpus=0-3 \
        -object memory-backend-ram,id=m1,size=2G -numa node,memdev=m1,cpus=4-7 \
        -kernel "$image/vmlinuz" -initrd "$image/initrd" -append "$parameters $(<host/cmdline)" \
        -drive file=root.qcow2,id=root,if=none,cache=unsafe -device virtio-blk-pci,drive=root,bus=pcie.0 \
        -fsdev local,id=host,path=host,security_model=none -device virtio-9p-pci,fsdev=host,mount_tag=host,bus=pcie.0 \
        -netdev hubport,id=hub,hubid=0 -device vmxnet3,netdev=hub,romfile=,bus=pcie.0 -device virtio-rng-pci,bus=pcie.0 \
        "${drives[@]}" -chardev file,id=console,path=console.log,append=on -serial chardev:console -serial stdio \
        -monitor pipe:monitor </dev/null 2>>console.log
}

# Prints the guest's output, and passes its lines that start with "@qemu " to the monitor.
relay() {
    local line
    while IFS= read -r line; do
        line="${line%$'\r'}"
        if [[ $line == '@qemu '* ]]; then echo "${line#@qemu }" >monitor.in; elif [[ -n $line ]]; then echo "$line"; fi
    done
}
