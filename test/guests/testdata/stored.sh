# A stored job does not start afresh on a kernel that cannot restart it, and goes on elsewhere.
mkdir job && cd job
program='echo start >>log; until [ -e ../gate ]; do sleep 0.01; done; echo end >>log'
lam batch sh -c "$program" >/dev/null &
until [ -s log ]; do sleep 0.01; done
kill -TERM $!
wait $! || [ $? = 75 ]
touch ../gate
status=0
LAM_KERNEL_WITHOUT=openat2 lam batch sh -c "$program" >/dev/null || status=$?
[ $status = 78 ]
LAM_KERNEL_WITHOUT=clone3,pidfd,seccomp-notify lam batch sh -c "$program" >/dev/null
[ "$(xargs <log)" = "start end" ]
