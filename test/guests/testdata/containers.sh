# A container binds a directory on NFS, whose mounts all show the same root, and runs a program from an overlay
# whose inode numbers differ between stat and the list of mappings.
mkdir -p /home/job/data /data/lower /tmp/lower /tmp/image
cp /bin/busybox /data/lower/sh
echo mine >/home/results
cd /home/job
program='cd /mnt; echo 1 >results; until [ -e /tmp/gate ]; do sleep 0.1; done; echo 2 >>results'
set -- lam batch unshare -Urm sh -ec 'mount -n --bind data /mnt
	mount -n -t overlay -o xino=on,lowerdir=/tmp/lower:/data/lower none /tmp/image; exec /tmp/image/sh -ec "$0"' "$program"
"$@" &
until [ -s data/results ]; do
	kill -0 $!
	[ "$(cat /home/results)" = mine ]
	sleep 0.1
done
kill -TERM $!
wait $! || [ $? = 75 ]
touch /tmp/gate
"$@" 2>&1 | grep 'goes on from'
[ "$(cat /home/results data/results | xargs)" = "mine 1 2" ]
