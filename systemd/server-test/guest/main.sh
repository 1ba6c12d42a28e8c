# The guest's program, at each boot: runs the selected cases that have no result yet.
# A case that reboots runs again from its start, with BOOT one higher.
exec >/dev/ttyS1 2>&1
export HOME=/root
cd
source /host/functions.sh

# Returns the machine to a fresh installation.
clean() {
    systemctl -q disable --now flumen flumen-tune
    systemctl -q stop 'flumen-*.service'
    systemctl -q reset-failed
    for point in $(awk '{ print $2 }' /etc/fstab) /mnt/*; do umount -lq "$point"; done
    : >/etc/fstab
    rm -rf /etc/systemd/system/flumen* /var/lib/flumen* /etc/flumen/* /mnt/* /data /root/* /var/log/filler
    systemctl daemon-reload
    rm -f /host/without-b
}

for name in $(</host/selected); do
    ! grep -q " $name (" /host/results || continue
    if [[ ! -e /host/boots-$name ]]; then
        echo "== $name"
        clean &>/dev/null
        [[ $(dpkg-query -Wf '${Version}' flumen 2>/dev/null) == "$(dpkg-deb -f /host/flumen.deb Version)" ]] || install_package flumen
        date +%s >/host/started
    fi
    echo >>"/host/boots-$name"
    BOOT="$(wc -l <"/host/boots-$name")" bash -c "source /host/functions.sh; trap end_jobs EXIT; source /host/cases/$name.sh" 2>&1 | cat
    # A reboot ends the case's processes.
    code="${PIPESTATUS[0]}"
    [[ ! -e /host/again ]] || sleep infinity
    echo "$( ((code == 0)) && echo passed || echo FAILED) $name ($(($(date +%s) - $(</host/started))) s)" | tee -a /host/results
done
touch /host/finished
qemu quit
sleep infinity
