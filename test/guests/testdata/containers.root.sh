# /home is on NFS, which this guest serves itself. Debian's 5.10 lets users mount overlays on request.
if [ -d "/lib/modules/$(uname -r)" ]; then # else they are built in
	modprobe -a nfsd nfsv4
	modprobe overlay permit_mounts_in_userns=1 2>/dev/null || modprobe overlay
fi
mkdir -p /data/export/users /home /var/lib/nfs
chown user /data/export/users
touch /var/lib/nfs/etab /var/lib/nfs/rmtab
ln -s /proc/mounts /etc/mtab
printf '%s\n' 'tcp tpi_cots_ord v inet tcp - -' 'udp tpi_clts v inet udp - -' >/etc/netconfig
echo 'nfs 2049/tcp' >/etc/services
echo '/data/export 127.0.0.1(rw,root_squash,fsid=0,no_subtree_check)' >/etc/exports
mount -t nfsd none /proc/fs/nfsd
exportfs -ra
rpc.mountd -N 3
rpc.nfsd -N 3 -V 4.2 -G 10 -L 10 2
mount -t nfs4 -o vers=4.2,addr=127.0.0.1,clientaddr=127.0.0.1 127.0.0.1:/users /home
