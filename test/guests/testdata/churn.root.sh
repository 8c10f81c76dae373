dd if=/dev/zero of=/data/swap bs=1M count=32
chmod 600 /data/swap
mkswap /data/swap
swapon /data/swap
echo madvise >/sys/kernel/mm/transparent_hugepage/enabled
echo 1000 >/sys/kernel/mm/transparent_hugepage/khugepaged/scan_sleep_millisecs
echo 1 >/sys/kernel/mm/ksm/run

# Turns swap off and on again when a test asks for it.
mkfifo -m 666 /run/swapoff.ask /run/swapoff.reply
while read -r _ </run/swapoff.ask; do
	status=0
	swapoff /data/swap && swapon /data/swap || status=$?
	echo $status >/run/swapoff.reply
done &
