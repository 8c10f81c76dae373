# As on RHEL. The kernel's own moving and joining of pages would hide what a restore does.
echo always >/sys/kernel/mm/transparent_hugepage/enabled
echo 3600000 >/sys/kernel/mm/transparent_hugepage/khugepaged/scan_sleep_millisecs
echo 0 >/sys/kernel/mm/transparent_hugepage/khugepaged/max_ptes_none
echo 0 >/proc/sys/kernel/numa_balancing

# So would its moving of unbound threads, which it may do whenever one wakes up.
mkdir /run/cpuset
mount -t cgroup -o cpuset c /run/cpuset
echo 0 >/run/cpuset/cpuset.sched_load_balance
# Red Hat's 9.6 applies that flag only at the next change of a cpuset's processors.
mkdir /run/cpuset/unused
echo 0 >/run/cpuset/unused/cpuset.cpus
schedstat=$(cat /proc/schedstat)
case $schedstat in *domain*) echo "the guest still has scheduling domains, and would balance load" && exit 1 ;; esac
