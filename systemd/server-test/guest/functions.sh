# The functions for the cases, which run as root in the guest.
export SYSTEMD_PAGER= SYSTEMD_COLORS=0
readonly CONFIG=/etc/flumen/flumen.toml

qemu() { printf '\n@qemu %s\n' "$*"; }
reboot_cleanly() { touch /host/again; systemctl reboot; sleep infinity; }
reset_hard() { touch /host/again; qemu system_reset; sleep infinity; }

end_jobs() { kill $(jobs -p) 2>/dev/null || true; }
fail() {
    journalctl -b -u 'flumen*' -o short-monotonic | grep -v 'acknowledgements stalled' | tail -30
    echo "failed: $1"
    exit 1
}
# A step that prepares a case. Its output shows only if it fails.
must() { "$@" &>/run/step || { cat /run/step; fail "$*"; }; }
# expect WHAT COMMAND...
expect() { "${@:2}" || fail "expected that $1"; echo "ok: $1"; }
# within SECONDS COMMAND...: repeats the command until it succeeds.
within() {
    local end=$((SECONDS + $1))
    until "${@:2}" &>/run/attempt; do
        ((SECONDS < end)) || { cat /run/attempt; return 1; }
        sleep 2
    done
}
# prints PATTERN COMMAND...: whether the command's output has a match. Shows the output otherwise.
prints() {
    local output
    output="$("${@:2}" 2>&1)"
    grep -qE -- "$1" <<<"$output" || { echo "$output"; return 1; }
}

# The log of the node's latest start.
log() { journalctl -b -o cat "_SYSTEMD_INVOCATION_ID=$(systemctl show -P InvocationID flumen)"; }
has_logged() { journalctl -b -u flumen -o cat --since "@$(</host/started)" | grep -qF -- "$1"; }
main_pid() { systemctl show -P MainPID flumen; }
is_serving() { systemctl -q is-active flumen; }
install_package() { must dpkg -i --force-confold --force-confmiss "/host/$1.deb"; }
# configure LINE...: replaces the configuration, with small journals and no spinning.
configure() { printf '%s\n' 'journal_bytes = "64MiB"' 'spin_us = 0' "$@" >$CONFIG; }
# The steps of docs/deploy.md after the configuration.
deploy() {
    must flumen service install
    must systemctl enable --now flumen
}
# thread_cpus GREP_FLAG: the distinct CPU lists of the node's cores (-l), or of its other threads (-L).
thread_cpus() {
    grep "$1" '^Name:.core-[0-9]*$' /proc/"$(main_pid)"/task/*/status | xargs awk '/^Cpus_allowed_list/ { print $2 }' | sort -u | xargs
}

device() {
    local block
    for block in /sys/block/nvme?n1; do
        [[ $(xargs <"$block/device/serial") != "$1" ]] || { readlink -e "/dev/${block##*/}"; return; }
    done
    return 1
}
# mount_drive a|b|c [POINT]: formats drive a with XFS or another with ext4, and mounts it with the fstab line of the manual.
mount_drive() {
    local point="${2:-/mnt/$1}" type=xfs force=-f
    [[ $1 == a ]] || type=ext4 force=-F
    must within 60 device "$1"
    must "mkfs.$type" -q $force "$(device "$1")"
    mkdir -p "$point"
    grep -m1 '^UUID=' /usr/share/doc/flumen/docs/deploy.md |
        awk -v id="$(blkid -po value -s UUID "$(device "$1")")" -v point="$point" -v type=$type \
            '{ $1 = "UUID=" id; $2 = point; $3 = type; print }' >>/etc/fstab
    must udevadm trigger --settle "$(device "$1")"
    systemctl daemon-reload
    must mount "$point"
}
insert_drive_b() {
    rm -f /host/without-b
    qemu device_add nvme,id=b,serial=b,drive=b,bus=slot2
    must within 90 device b
}
# Writes to each of two partitions, of which one may be on a failed drive.
write_to_both() { for partition in 0 1; do timeout 15 flumen produce t --partition $partition <<<"$1"; done; }
# has_all_acks FILE KCAT_FLAGS...: whether the topic `t` has each record that producer.py has noted in the file.
has_all_acks() {
    timeout 300 kcat "${@:2}" -C -t t -eq -X check.crcs=true -f '%p %o %k %S\n' | sort >stored
    local missing
    missing="$(sort "$1" | comm -23 - stored | wc -l)"
    echo "$(wc -l <"$1") acknowledged, $(wc -l <stored) stored, $missing missing"
    [[ -s $1 && $missing -eq 0 ]]
}
