#!/bin/sh
# The first process of the guests of nfs.sh. The kernel passes guest, nfs, lease and
# delegations from its command line.
# shellcheck disable=SC2154
export PATH=/bin:/sbin HOME=/root
mount -t proc p /proc; mount -t sysfs s /sys; mount -t devtmpfs d /dev
mkdir -p /dev/shm /dev/pts /root /home/user /var/lib/nfs
for d in /dev/shm /tmp /run /var/tmp; do mount -t tmpfs t $d; done
mount -t devpts p /dev/pts
printf '%s\n' root:x:0:0::/root:/bin/sh user:x:1000:1000::/home/user:/bin/sh >/etc/passwd
printf '%s\n' root:x:0: user:x:1000: >/etc/group
printf '10.9.0.%s\n' '1 h1' '2 h2' '3 h3' '9 h9' >/etc/hosts
chown user /home/user
sh </dev/ttyS1 >/dev/ttyS1 2>&1 &
modprobe -a virtio_pci virtio_net tun tcp_diag udp_diag
chmod 666 /dev/net/tun
hostname "h$guest" # clients of one name take each other's locks away
ip link set lo up; ip addr add "10.9.0.$guest/24" dev eth0; ip link set eth0 up

if [ "$guest" = 9 ]; then
	modprobe -a virtio_blk quota_v2 nfsd
	touch /var/lib/nfs/etab /var/lib/nfs/rmtab
	printf '%s\n' 'tcp tpi_cots_ord v inet tcp - -' 'udp tpi_clts v inet udp - -' 'local tpi_cots_ord - loopback - - -' >/etc/netconfig
	printf '%s\n' 'nfs 2049/tcp' 'portmapper 111/tcp sunrpc rpcbind' 'portmapper 111/udp sunrpc rpcbind' >/etc/services
	echo _rpc:x:2:2::/: >>/etc/passwd
	mkdir /run/rpcbind; ln -s /run /var/run
	ln -s /proc/mounts /etc/mtab
	mount -o usrquota /dev/vda /mnt; mkdir -p /mnt/work; chown user: /mnt/work
	[ "$delegations" != 0 ] || sysctl -qw fs.leases-enable=0
	mount -t nfsd n /proc/fs/nfsd
	echo '/mnt 10.9.0.0/24(rw,root_squash,fsid=0,no_subtree_check)' >/etc/exports
	exportfs -ra; rpc.mountd -N 3; rpc.nfsd -N 3 -V 4.2 -G 10 -L "$lease" 8
	rpcbind; rpc.rquotad
else
	modprobe nfsv4
	until mount -t nfs4 -o "$nfs,addr=10.9.0.9,clientaddr=10.9.0.$guest" 10.9.0.9:/ /mnt 2>/run/error; do
		[ "$(cut -d. -f1 /proc/uptime)" -lt 120 ] || { cat /run/error; poweroff -f; }
		sleep 1
	done
fi

# nc stands for ssh: ports 8000 and 8001 are the agents of root and of the user, 8002 a shell.
printf '#!/bin/sh\nexec lamd agent 2>/dev/null\n' >/bin/agent
printf '#!/bin/sh\nexec nc "$1" $((8000 + $(id -u) / 1000))\n' >/bin/launch
chmod +x /bin/agent /bin/launch
nc -ll -p 8000 -e /bin/agent &
su user -c 'nc -ll -p 8001 -e /bin/agent' &
nc -ll -p 8002 -e /bin/sh &
if [ "$guest" = 1 ]; then
	sh /test.sh 2>&1; echo "exit status $?"
	poweroff -f
fi
while :; do wait; done
