#!/bin/sh
# The first process of the guests of rdma.sh. The kernel passes guest, hosts and now from its command line.
# shellcheck disable=SC2154
export PATH=/bin:/sbin:/usr/bin HOME=/root
mount -t proc p /proc; mount -t sysfs s /sys; mount -t devtmpfs d /dev
mkdir -p /dev/shm /dev/pts /root /home
for d in /dev/shm /tmp /run /var/tmp /home; do mount -t tmpfs t $d; done
mount -t devpts p /dev/pts
date -s "@$now" >/dev/null
hostname "h$guest"
printf '%s\n' root:x:0:0::/root:/bin/sh user:x:1500:1500::/home/user:/bin/sh >/etc/passwd
printf '%s\n' root:x:0: user:x:1500: >/etc/group
echo 127.0.0.1 localhost >/etc/hosts
for n in $(seq "$hosts"); do echo "10.9.0.$n h$n"; done >>/etc/hosts
mkdir /home/user; chown user:user /home/user

modprobe -a virtio_pci virtio_net 9pnet_virtio 9p tun crc32_generic rdma_rxe rdma_ucm
while read -r tag path; do
	mkdir -p "$path"
	mount -t 9p -o ro,trans=virtio,cache=loose,msize=512000 "$tag" "$path"
	PATH=$path:$PATH
done </etc/shares

ip link set lo up
for lan in 0 1; do
	ip addr add "10.9.$lan.$guest/24" dev eth$lan
	ip link set eth$lan mtu 9000 up
done
rdma link add rxe0 type rxe netdev eth1
chmod 666 /dev/net/tun /dev/infiniband/*

# "user COMMAND" runs as the user, who may lock 8 MB. nc stands for ssh: port 8001 is the user's agent,
# and "on HOST COMMAND" runs as root there.
printf '#!/bin/sh\nexec su user -c "cd; export PATH=$PATH; $1"\n' >/bin/user
printf '#!/bin/sh\necho "$2; exit" | nc "$1" 8002 2>/dev/null\n' >/bin/on
printf '#!/bin/sh\nexec lamd agent 2>/dev/null\n' >/bin/agent
printf '#!/bin/sh\nexec nc "$1" 8001\n' >/bin/launch
chmod +x /bin/user /bin/on /bin/agent /bin/launch
sh </dev/ttyS1 >/dev/ttyS1 2>&1 &
user 'nc -ll -p 8001 -e /bin/agent' &
until netstat -ltn | grep -q :8001; do sleep 0.1; done
nc -ll -p 8002 -e /bin/sh &
if [ "$guest" = 1 ]; then
	for n in $(seq "$hosts"); do until on "h$n" true; do sleep 0.2; done; done
	{ sh /test.sh; echo "exit status $?"; sleep 0.5; poweroff -f; } </dev/null 2>&1 | cat
fi
while :; do wait; done
