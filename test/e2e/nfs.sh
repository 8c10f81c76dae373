#!/usr/bin/env bash
# nfs.sh DIR [SCRIPT]: jobs with their files on NFS, on hosts that have kernels of their own
# and really lose their power. These are four guests of qemu, without KVM: a file server
# with root_squash and quotas, and the hosts h1, h2 and h3. DIR has the kernel and the server:
#
#   apt-get download linux-image-6.12.122+deb12-cloud-amd64 nfs-kernel-server
#   for p in *.deb; do dpkg-deb -x "$p" DIR; done
#
# Needs qemu-system-x86, busybox-static, cpio, xz, faketime, quota, nfs-common, iproute2, MPICH, Go,
# and bin/ (./run build) or LAM_BIN. SCRIPT runs on h1, as root, and its exit status is ours; the
# default is testdata/nfs-jobs.sh, which also shows how to order a guest's power off and on.
# With a line "# guests: 9 1", as in testdata/nfs-cost.sh, only the server and h1 boot. Of the
# programs writers, fileops and journal.test, those are built that SCRIPT mentions.
# Meanwhile `nc -U /tmp/lam-nfs.*/shell2` is a shell on h2.
#
# Emulated processors would miss the deadlines of a cluster, so the clocks of all guests go
# NFS_SLOW times slower (4). NFS_OPTIONS are those of the mounts (vers=4.2), NFS_LEASE the
# seconds for which the server keeps the locks of a silent host (90, as Linux does).
# NFS_DELEGATIONS=0 has it grant none. A job takes minutes, on two cores that do nothing else.
# Try both: with delegations a recovery takes so long that stale caches of clients do not show.
set -euo pipefail
dir=$(realpath "${1:?a directory with boot/, lib/modules/ and usr/sbin/rpc.nfsd}")
script=$(realpath "${2:-$(dirname "${BASH_SOURCE[0]}")/testdata/nfs-jobs.sh}")
[ -z "${LAM_BIN-}" ] || LAM_BIN=$(realpath "$LAM_BIN")
if [ $$ != 1 ]; then # a network of its own, and no guest outlives the script
	exec unshare -rnpf --mount-proc --kill-child=TERM bash "${BASH_SOURCE[0]}" "$dir" "$script"
fi
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
tmp=$(mktemp -d "${TMPDIR:-/tmp}/lam-nfs.XXXXXX")
trap 'rm -rf "$tmp"' EXIT
trap 'exit 1' TERM INT

root=$tmp/root
. test/e2e/testdata/guests.sh
begin_root
# build NAME COMPILER...
build() {
	grep -qwF "$1" "$script" || return 0
	"${@:2}" -o "$tmp/$1"
	add_programs "$tmp/$1"
}
build writers mpicc.mpich -O1 test/e2e/testdata/writers.c
build fileops gcc -O1 test/e2e/testdata/fileops.c
build journal.test env CGO_ENABLED=0 go test -c -ldflags=-s ./journal
add_programs "${LAM_BIN:-bin}"/{lam,lamd,mpirun} "$dir"/usr/sbin/{rpc.nfsd,rpc.mountd,exportfs} /usr/sbin/{setquota,rpc.rquotad} /sbin/{rpcbind,tc}
cp -L --parents /usr/lib/*/ucx/libuct_cma.so.0 "$root" # UCX loads it, or complains
add_modules virtio_pci virtio_net virtio_blk nfsd nfsv4 quota_v2 inet_diag tcp_diag udp_diag unix_diag sch_netem
install test/e2e/testdata/nfs-init.sh "$root/init"
cp "$script" "$root/test.sh"
pack "$tmp/initrd"
truncate -s 4G "$tmp/disk"
mkfs.ext4 -q -O quota "$tmp/disk"

ip link set lo up multicast on
ip route add 224.0.0.0/4 dev lo
declare -A power
slow=$(awk "BEGIN { print 1 / ${NFS_SLOW:-4} }")

# on GUEST: 1 to 3 are the hosts, 9 is the server.
on() {
	local disk=()
	[ "$1" != 9 ] || disk=(-drive "file=$tmp/disk,format=raw,if=virtio,cache=unsafe")
	LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME="+0 x$slow" FAKETIME_DISABLE_SHM=1 \
		qemu-system-x86_64 -M q35 -accel tcg -cpu max -m 1536 -nodefaults -display none -no-reboot \
		-chardev "file,id=log,path=$tmp/log$1,append=on" -serial chardev:log -serial "unix:$tmp/shell$1,server,nowait" "${disk[@]}" \
		-netdev socket,id=lan,mcast=230.0.0.1:4321,localaddr=127.0.0.1 -device "virtio-net-pci,netdev=lan,mac=52:54:00:00:00:0$1" \
		-kernel "$kernel" -initrd "$tmp/initrd" -append "console=ttyS0 rdinit=/init panic=-1 quiet no_timer_check mitigations=off \
		guest=$1 nfs=${NFS_OPTIONS-vers=4.2} lease=${NFS_LEASE:-90} delegations=${NFS_DELEGATIONS:-1} cases=${NFS_CASES-} rounds=${NFS_ROUNDS-}" </dev/null &
	power[$1]=$!
	disown
}

touch "$tmp/log1"
guests=$(sed -n 's/^# guests: //p' "$script")
for guest in ${guests:-9 1 2 3}; do on "$guest"; done
status=1
while IFS= read -r line; do
	line=${line%$'\r'}
	echo "$line"
	case $line in
	"power on "[239]) on "${line: -1}" ;;
	"power off "[239]) kill -KILL "${power[${line: -1}]}" ;;
	"power hold "[239]) kill -STOP "${power[${line: -1}]}" ;;
	"power release "[239]) kill -CONT "${power[${line: -1}]}" ;;
	"exit status "*) status=${line##* } ;;
	esac
done < <(tail -n +1 -s 0.1 --pid "${power[1]}" -f "$tmp/log1")
[ "$status" = 0 ] || tail "$tmp"/log[239]
exit "$status"
