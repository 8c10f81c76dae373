#!/usr/bin/env bash
# rdma.sh DIR SCRIPT [SHARE]...: hosts with Soft-RoCE, each a guest of qemu without KVM. DIR is an
# unpacked Debian kernel package that has rdma_rxe; `./run test guests rdma` fetches one.
#
# SCRIPT runs on h1 as root, and its exit status is ours. By printing "power off h2" or "power on h2"
# it switches another host. All hosts have the device rxe0, and can read this machine's /usr and the
# SHAREs, which come first in their PATH. `nc -U /tmp/lam-rdma.*/shell2` is a shell on h2.
#
#   RDMA_HOSTS  how many hosts; 3
#   RDMA_SLOW   how many times slower their clocks go, so that they meet a cluster's deadlines; 15
set -euo pipefail
if [ $$ != 1 ]; then # no guest outlives the script
	exec unshare -rnpf --mount-proc --kill-child=TERM bash "${BASH_SOURCE[0]}" "$@"
fi
here=$(dirname "${BASH_SOURCE[0]}") hosts=${RDMA_HOSTS:-3} slow=${RDMA_SLOW:-15}
tmp=$(mktemp -d /tmp/lam-rdma.XXXXXX)
trap 'rm -rf "$tmp"' EXIT
trap 'exit 1' TERM INT

dir=$(realpath "${1:?an unpacked kernel package}") root=$tmp/root
. "$here/../e2e/testdata/guests.sh"
[ -d "$dir/lib" ] || dir=$dir/usr
begin_root
add_modules virtio_pci virtio_net 9p 9pnet_virtio crc32_generic rdma_rxe rdma_ucm tun veth macvlan inet_diag tcp_diag udp_diag unix_diag
ln -s usr/lib64 "$root"
ln -s ../usr/lib/x86_64-linux-gnu "$root/lib"
cp -a /etc/{libibverbs.d,openmpi,alternatives,ld.so.cache} "$root/etc"
install "$here/testdata/rdma/init.sh" "$root/init"
cp "${2:?a script}" "$root/test.sh"
shares=()
for share in /usr "${@:3}"; do
	echo "share${#shares[@]} $(realpath "$share")" >>"$root/etc/shares"
	shares+=(-virtfs "local,path=$share,mount_tag=share${#shares[@]},security_model=none,readonly=on")
done
chmod -R a+rX "$root"
pack "$tmp/initrd"

# Emulated, the instructions for vectors and ciphers are slower than plain code.
cpu=max,-la57,-erms,-smap,-aes,-vaes,-pclmulqdq,-avx2,-ssse3,-sse4.2
declare -A power
speed=$(awk "BEGIN { print 1 / $slow }")

# on N: switches hN on. It has two cables to hubs in the qemu of h1: one for IP, one for RDMA.
# A session of its own keeps a busy guest from taking the share of the others under autogroup scheduling.
on() {
	local net=() lan other cable
	for lan in 0 1; do
		cable=addr.type=unix,addr.path=$tmp/lan$lan
		net+=(-device "virtio-net-pci,netdev=lan$lan,romfile=,mac=52:54:00:00:0$lan:0$1")
		if [ "$1" != 1 ]; then
			until [ -S "$tmp/lan$lan-$1" ]; do kill -0 "${power[1]}"; sleep 0.1; done
			net+=(-netdev "stream,id=lan$lan,server=off,$cable-$1")
			continue
		fi
		net+=(-netdev "hubport,id=lan$lan,hubid=$lan")
		for other in $(seq 2 "$hosts"); do
			net+=(-netdev "stream,id=to$lan$other,server=on,$cable-$other" -netdev "hubport,id=port$lan$other,hubid=$lan,netdev=to$lan$other")
		done
	done
	LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME="+0 x$speed" FAKETIME_DISABLE_SHM=1 \
		setsid qemu-system-x86_64 -M q35 -accel tcg -cpu "$cpu" -m 1536 -nodefaults -display none -no-reboot "${net[@]}" "${shares[@]}" \
		-chardev "file,id=log,path=$tmp/log$1,append=on" -serial chardev:log -serial "unix:$tmp/shell$1,server,nowait" \
		-kernel "$kernel" -initrd "$tmp/initrd" -append "console=ttyS0 rdinit=/init panic=-1 quiet no_timer_check mitigations=off \
		noautogroup init_on_alloc=0 cryptomgr.notests tsc=reliable guest=$1 hosts=$hosts now=$((began + SECONDS / slow))" </dev/null &
	power[$1]=$!
	disown
}

touch "$tmp/log1"
began=$(date +%s) status=1
for guest in $(seq "$hosts"); do on "$guest"; done
while IFS= read -r line; do
	line=${line%$'\r'}
	printf '%4d %s\n' $SECONDS "$line"
	case $line in
	"power on h"[2-9]) on "${line: -1}" ;;
	"power off h"[2-9]) kill -KILL "${power[${line: -1}]}" ;;
	"exit status "*) status=${line##* }; break ;;
	esac
done < <(timeout --foreground 90m tail -n +1 -s 0.1 --pid "${power[1]}" -f "$tmp/log1")
[ "$status" = 0 ] || [ "$hosts" = 1 ] || tail "$tmp"/log[2-9]
exit "$status"
