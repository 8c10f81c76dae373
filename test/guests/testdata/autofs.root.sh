# automount serves /proj from /data/export. Mounts are shared, as under systemd.
mount --make-rshared /
[ -e /dev/autofs ] || modprobe autofs4
mkdir -p /data/export/job /data/export/early /data/export/late
echo early >/data/export/early/input
echo late >/data/export/late/input
chown -R user /data/export
ln -s /run /var/run
ln -s /proc/mounts /etc/mtab
echo 'automount: files' >/etc/nsswitch.conf
echo '/proj /etc/auto.proj' >/etc/auto.master
echo '* -fstype=bind :/data/export/&' >/etc/auto.proj
setsid automount --foreground /etc/auto.master &
until grep -q ' /proj autofs' /proc/mounts; do
	kill -0 $!
	sleep 0.1
done
