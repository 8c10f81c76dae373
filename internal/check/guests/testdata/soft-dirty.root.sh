dd if=/dev/zero of=/data/swap bs=1M count=32
chmod 600 /data/swap
mkswap /data/swap
swapon /data/swap
echo madvise >/sys/kernel/mm/transparent_hugepage/enabled
