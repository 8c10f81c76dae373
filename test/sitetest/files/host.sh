#!/bin/sh
# Makes the caller's mount namespace a host of the test site, then executes the arguments.
set -e
dir='@DIR@'
mounts=$(readlink /proc/self/ns/mnt)
if [ "$mounts" = '@MOUNTS@' ]; then
	echo "$0: needs a mount namespace of its own" >&2
	exit 1
fi
mount -n --make-rprivate /

# The client of the name service takes the place of a module that glibc ships and nobody uses.
# So the loader finds it without a variable, and without a new file in /usr.
for module in /usr/lib64/libnss_hesiod.so.2 /usr/lib/libnss_hesiod.so.2 /lib/"$(uname -m)"-linux-gnu/libnss_hesiod.so.2; do
	[ ! -e "$module" ] || break
done
mount -n --bind "$dir/nss.so" "$module"
mount -n --bind "$dir/nsswitch.conf" /etc/nsswitch.conf

if [ "$(readlink /proc/self/ns/net)" != '@NETWORK@' ]; then
	mount -n -t sysfs -o nosuid,nodev,noexec sysfs "$dir/sys"
	mount -n --rbind /sys/fs/cgroup "$dir/sys/fs/cgroup"
	umount -n --lazy /sys 2>/dev/null || true # in a user namespace it can only be covered
	mount -n --move "$dir/sys" /sys
fi

mount -n --make-rshared /
exec "$@"
