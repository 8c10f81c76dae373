#!/usr/bin/env bash
# guest.sh KERNEL [SCRIPT [PROGRAM]...]: lampause on another kernel than this machine's, in qemu
# without KVM. KERNEL is a kernel image, or an unpacked Debian kernel package:
#
#   apt-get download linux-image-6.1.0-48-cloud-amd64 && dpkg-deb -x linux-image-*.deb KERNEL
#
# Needs qemu-system-x86, busybox-static, cpio, xz, gcc with a static libc, and bin/lam
# (./run build). SCRIPT runs in the guest as an ordinary user, in /data, with lam, the program
# mix and the PROGRAMs in its path; its exit status is ours. The default checkpoints a program,
# rolls it back and restarts it. `./run test guests` fetches the kernels and runs all cases.
#
#   GUEST_CPU      qemu's -cpu; max
#   GUEST_NODES    NUMA nodes, with a processor and 512 MB each; without it, one processor
#   GUEST_SLOW     how many times slower the clocks of such a guest go, by faketime; 10
#   GUEST_MINUTES  how long the guest may take; 10 for each node
#   GUEST_DISK     an ext4 image for /data, which then outlives the guest
#   GUEST_USR      an ext4 image with parts of this machine's /usr; needs GUEST_DISK
#   GUEST_SETUP    a script that root's shell sources before SCRIPT starts
#   GUEST_MODULES  more kernel modules
#   GUEST_FILES    a directory that is copied to /
set -euo pipefail
dir=$(realpath "${1:?a kernel image, or a directory with boot/ and lib/modules/}")
script=${2:+$(realpath "$2")}
programs=()
for p in "${@:3}"; do programs+=("$(realpath "$p")"); done
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
tmp=$(mktemp -d /tmp/lam-guest.XXXXXX)
trap 'rm -rf "$tmp"' EXIT

root=$tmp/root
. test/e2e/testdata/guests.sh
begin_root
add_programs bin/lam "${programs[@]}"
gcc -O1 -static -pthread -o "$root/bin/mix" pause/testdata/c/mix.c
# shellcheck disable=SC2086 # the names are words
add_modules virtio_pci virtio_blk crc32c_generic ext4 ${GUEST_MODULES:-}
add_modules veth macvlan inet_diag tcp_diag unix_diag # for a local cluster; the kernel loads them itself

cat >"$root/init" <<'END'
#!/bin/sh
export PATH=/bin:/sbin:/usr/bin HOME=/
mount -t proc p /proc; mount -t sysfs s /sys; mount -t devtmpfs d /dev
mkdir /dev/shm; mount -t tmpfs t /dev/shm; mount -t tmpfs t /data; mount -t tmpfs t /run; mount -t tmpfs t /tmp
ip link set lo up; hostname guest
mkdir /dev/pts; mount -t devpts p /dev/pts; ln -s /proc/self/fd /dev/fd
modprobe -qa virtio_pci virtio_blk 2>/dev/null
[ ! -e /dev/vda ] || mount -t ext4 /dev/vda /data
[ ! -e /dev/vdb ] || { mount -rt ext4 /dev/vdb /usr; mount --bind /usr/lib/x86_64-linux-gnu /lib/x86_64-linux-gnu; }
chown user:user /data; cd /data
{
	uname -sr
	(set -e; . /setup.sh; exec su user -c 'sh -eu /test.sh')
	echo "exit status $?"
	sync; sleep 1; poweroff -f
} </dev/null 2>&1 | cat
END
chmod +x "$root/init"

cp "${script:-test/guests/testdata/engine.sh}" "$root/test.sh"
cat "${GUEST_SETUP:-/dev/null}" >"$root/setup.sh"
[ -z "${GUEST_FILES:-}" ] || cp -r "$GUEST_FILES/." "$root"
printf '%s\n' root:x:0:0::/:/bin/sh user:x:1500:1500::/data:/bin/sh >"$root/etc/passwd"
printf '%s\n' root:x:0: user:x:1500: >"$root/etc/group"
echo 127.0.0.1 localhost guest >"$root/etc/hosts"
disk=()
[ -z "${GUEST_DISK:-}" ] || disk=(-drive "file=$GUEST_DISK,format=raw,if=virtio")
if [ -n "${GUEST_USR:-}" ]; then
	disk+=(-drive "file=$GUEST_USR,format=raw,if=virtio,readonly=on")
	mkdir -p "$root/usr"
	add_programs /bin/bash
	cp -a /etc/{alternatives,openmpi} "$root/etc"
fi
chmod -R a+rX "$root"
# Time follows the guest's instructions, or a slow machine misses deadlines. Several processors
# do not start that way; their clocks are slowed down instead.
qemu=(qemu-system-x86_64 -accel "tcg,thread=single" -icount "shift=1,sleep=off" -m 2048) options=
if [ -n "${GUEST_NODES:-}" ]; then
	qemu=(env "LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketimeMT.so.1)" FAKETIME_DISABLE_SHM=1
		"FAKETIME=+0 x$(awk "BEGIN { print 1 / ${GUEST_SLOW:-10} }")"
		qemu-system-x86_64 -accel tcg -m $((512 * GUEST_NODES)) -smp "$GUEST_NODES,sockets=$GUEST_NODES")
	for ((n = 0; n < GUEST_NODES; n++)); do
		qemu+=(-object "memory-backend-ram,id=m$n,size=512M" -numa "node,cpus=$n,memdev=m$n")
	done
	options="no_timer_check tsc=reliable"
fi

pack "$tmp/initrd"
timeout --foreground "${GUEST_MINUTES:-$((10 * ${GUEST_NODES:-1}))}m" "${qemu[@]}" -M q35 -cpu "${GUEST_CPU:-max}" \
	-nodefaults -display none -no-reboot -serial "file:$tmp/log" -kernel "$kernel" -initrd "$tmp/initrd" \
	-append "console=ttyS0 rdinit=/init panic=-1 quiet mitigations=off init_on_alloc=0 cryptomgr.notests $options" "${disk[@]}" || echo "qemu ended with status $?"
tr -d '\r' <"$tmp/log"
grep -q '^exit status 0' "$tmp/log"
