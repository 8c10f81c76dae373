# As udev sets it up.
modprobe tun
chmod 666 /dev/net/tun
