# As udev sets it up.
[ -e /dev/net/tun ] || modprobe tun
chmod 666 /dev/net/tun
