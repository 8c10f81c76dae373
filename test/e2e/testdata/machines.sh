#!/usr/bin/env bash
# Machines for tests: machines.sh DIR SETUP NAME... gives each name a machine that is separate
# but for the kernel: its own network, processes, mounts, host name and /run, and an
# sshd. DIR/NAME.pid is its first process. Lines of the input are shell commands, each
# answered by a line; with the input all machines end. Needs root. SETUP is the test
# site's script for hosts. LAM_TEST_UNDER has the words that start each sshd.
set -euo pipefail
dir=$1 setup=$2
shift 2

declare -A power
trap 'kill -9 "${power[@]}" "$wires" 2>/dev/null' EXIT

# The machines' cables end in a network namespace of their own.
setpriv --pdeathsig KILL unshare --net sleep infinity &
wires=$!
until [ "$(readlink "/proc/$wires/ns/net")" != "$(readlink /proc/self/ns/net)" ]; do sleep 0.01; done
wire() { nsenter --target "$wires" --net "$@"; }
# Without an address of its own, a bridge has that of one port, and changes it when that machine fails.
wire ip link add lan address 02:50:00:00:00:fa type bridge
wire ip link set lan up
wire ip address add 10.50.0.250/24 dev lan

ssh-keygen -q -t ed25519 -N '' -f "$dir/hostkey"
ssh-keygen -q -t ed25519 -N '' -f "$dir/id"
install -m 600 -o 1500 "$dir/id" "$dir/id-tester"
echo "127.0.0.1 localhost" >"$dir/hosts"
n=0
for name; do
	n=$((n + 1))
	echo "10.50.0.$n $name" >>"$dir/hosts"
done
echo "nameserver 127.0.0.53" >"$dir/resolv.conf"
cat >"$dir/sshd_config" <<END
HostKey $dir/hostkey
AuthorizedKeysFile $dir/id.pub
StrictModes no
PidFile none
UsePAM no
PermitRootLogin yes
SetEnv PATH=$PATH LAM_KERNEL_WITHOUT=${LAM_KERNEL_WITHOUT-}
END
for who in id id-tester; do
	cat >"$dir/$who.config" <<END
Host *
  IdentityFile $dir/$who
  StrictHostKeyChecking no
  UserKnownHostsFile /dev/null
  LogLevel ERROR
END
done

# udev lets everybody make TAP links; there may be none here.
mknod "$dir/tun" c 10 200
chmod 666 "$dir/tun"

# machine NAME NUMBER switches one on.
machine() {
	setpriv --pdeathsig KILL unshare --net --pid --mount --uts --ipc --fork --kill-child --mount-proc "$setup" bash -c '
		set -e
		mount -t tmpfs -o mode=755 tmpfs /run
		mkdir -p -m 755 /run/sshd
		mkdir -p -m 1777 /run/user
		mount --bind "$1/hosts" /etc/hosts
		mount --bind "$1/resolv.conf" /etc/resolv.conf
		mount --bind "$1/tun" /dev/net/tun
		hostname "$2"
		ip link set lo up
		${LAM_TEST_UNDER-} /usr/sbin/sshd -f "$1/sshd_config"
		while :; do wait -n || sleep 1; done' - "$dir" "$1" &
	power[$1]=$!
	local pid=
	until [ -n "$pid" ] && [ "$(nsenter --target "$pid" --uts hostname 2>/dev/null)" = "$1" ]; do
		sleep 0.01
		pid=$(cat "/proc/${power[$1]}/task/${power[$1]}/children")
		pid=${pid%% *}
	done
	wire ip link add "$1" type veth peer name eno1 address "02:50:00:00:00:0$2" netns "$pid"
	wire ip link set "$1" master lan up
	nsenter --target "$pid" --net ip address add "10.50.0.$2/24" dev eno1
	nsenter --target "$pid" --net ip link set eno1 up
	echo "$pid" >"$dir/$1.pid"
}

# fail NAME takes a machine off the network, then its power. machine switches it on again,
# with the same network card, and nothing in its /run.
fail() {
	wire ip link set "$1" down
	kill -9 "$(cat "$dir/$1.pid")"
	wait "${power[$1]}" || true
	wire ip link delete "$1" 2>/dev/null || true # or the kernel has done it
}

n=0
for name; do
	n=$((n + 1))
	machine "$name" "$n"
done
echo ready
while read -r line; do
	eval "$line" >&2 && echo "done" || echo "failed"
done
