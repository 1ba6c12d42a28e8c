# Sourced by `run`: the guest's kernel, initial RAM disk and system disk, from Debian 12. They are kept in the cache.

GUEST_PACKAGES=linux-image-amd64,systemd-sysv,udev,dbus,kmod,busybox-static,e2fsprogs,xfsprogs,ca-certificates,sudo,procps,iproute2
GUEST_PACKAGES+=,jq,kcat,python3-confluent-kafka${EXTRA_PACKAGES:+,$EXTRA_PACKAGES}
image="$cache/server-$({ cat "$here/image.sh"; echo "$GUEST_PACKAGES"; } | cksum | cut -d' ' -f1)"

build_image() {
    [[ ! -e $image/root.img ]] || return 0
    local root="$work/image"
    mkdir -p "$image"
    INITRD=No mmdebstrap --quiet --variant=apt --include="$GUEST_PACKAGES" --dpkgopt=force-unsafe-io bookworm "$root"
    rm -f "$root/etc/dpkg/dpkg.cfg.d/99mmdebstrap"
    cp "$root"/boot/vmlinuz-* "$image/vmlinuz"
    build_initrd "$root"

    echo guest >"$root/etc/hostname"
    echo '127.0.0.1 localhost guest' >"$root/etc/hosts"
    : >"$root/etc/resolv.conf"
    : >"$root/etc/fstab"
    tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
    mkdir "$root/host"
    # The mount of the host's folder sometimes fails early in a boot, so it is repeated.
    cat >"$root/etc/systemd/system/server-test.service" <<'END'
[Unit]
After=dbus.service
FailureAction=poweroff-force
[Service]
ExecStart=/bin/bash -c 'for _ in {1..30}; do mount -t 9p -o trans=virtio,msize=512000 host /host && exec bash /host/main.sh; sleep 1; done; exit 1'
[Install]
WantedBy=multi-user.target
END
    chroot "$root" systemctl --quiet enable server-test
    chroot "$root" systemctl --quiet mask timers.target getty.target e2scrub_reap
    mke2fs -q -t ext4 -d "$root" "$image/partial.img" 4G >/dev/null
    mv "$image/partial.img" "$image/root.img"
    rm -rf --one-file-system "$root"
}

# Debian's own starts udev, which is slow under emulation.
build_initrd() {
    local root="$1" initrd="$work/initrd" module
    mkdir -p "$initrd"/{dev,root}
    cp "$root/bin/busybox" "$initrd"
    {
        echo '#!/busybox sh'
        for module in $(chroot "$root" modprobe -S "$(ls "$root/lib/modules")" -aD virtio_pci virtio_blk crc32c_generic ext4 |
            awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
            xz -dcf "$root$module" >"$initrd/$(basename "$module" .xz)"
            echo "/busybox insmod /$(basename "$module" .xz)"
        done
        echo '/busybox mount -t devtmpfs dev /dev; /busybox mount -t ext4 /dev/vda /root; exec /busybox switch_root /root /sbin/init'
    } >"$initrd/init"
    chmod +x "$initrd/init"
    (cd "$initrd" && find . | cpio --quiet -o -H newc) >"$image/initrd"
}
