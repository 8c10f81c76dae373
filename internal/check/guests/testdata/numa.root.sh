# As on RHEL. The kernel's own moving and joining of pages would hide what a restore does.
echo always >/sys/kernel/mm/transparent_hugepage/enabled
echo 3600000 >/sys/kernel/mm/transparent_hugepage/khugepaged/scan_sleep_millisecs
echo 0 >/sys/kernel/mm/transparent_hugepage/khugepaged/max_ptes_none
echo 0 >/proc/sys/kernel/numa_balancing
