#!/bin/bash
# Gives the host n1 compute nodes, each with its own network, processes, /tmp and /var/spool. Run it on n1, in the
# directory that all of them share:
#
#	nodes.sh connect            once
#	nodes.sh on NODE COMMAND... boots a node, and runs COMMAND there
#	nodes.sh off NODE           cuts its power
set -e
case $1 in
connect)
	ip link add eno1 address 02:00:00:00:00:01 type bridge # or it would change with the nodes that are on
	ip address add 10.62.0.1/24 dev eno1
	ip link set eno1 up
	{ echo 127.0.0.1 localhost && for i in 1 2 3 4 5; do echo "10.62.0.$i n$i"; done; } >hosts
	{ cat /etc/passwd && echo "$USER:x:$(id -u "$USER"):$(id -g "$USER")::$HOME:/bin/bash"; } >passwd
	mount --bind passwd /etc/passwd
	mount -t tmpfs -o mode=755 spool /var/spool
	;;
on)
	rm -rf "$2.up" "$2.tmp"
	setsid -f unshare --net --pid --mount --uts --ipc --fork --mount-proc --kill-child bash "$0" boot "${@:2}" >"$2.log" 2>&1
	until [ -e "$2.up" ]; do sleep 0.1; done
	init=$(pgrep --newest -f "^bash $0 boot $2")
	echo "$init" >"$2.pid"
	ip link add "$2" type veth peer name eno1 address "02:00:00:00:00:0${2#n}" netns "$init"
	ip link set "$2" master eno1 up
	;;
boot)
	hostname "$2"
	mount -t tmpfs tmpfs /dev/shm
	mount -t tmpfs -o mode=755 spool /var/spool
	mkdir -m 1777 "$2.tmp" && exec 9<.
	mount --bind "$2.tmp" /tmp && mkdir -p "$PWD" && mount --no-canonicalize --bind /proc/self/fd/9 "$PWD"
	exec 9<&-
	cd "$PWD"
	echo >"$2.up"
	until ip link set eno1 up 2>/dev/null; do sleep 0.1; done
	ip link set lo up
	ip address add "10.62.0.${2#n}/24" dev eno1
	exec site/host sh -c '"$@" || echo "$* has failed"; sleep infinity & while :; do wait; done' sh "${@:3}"
	;;
off)
	ip link delete "$2"
	kill -KILL "$(cat "$2.pid")"
	;;
esac
