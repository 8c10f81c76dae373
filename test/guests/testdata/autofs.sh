# A job reaches directories that are mounted on demand: after its start, and at a restart after
# the next boot, when its working directory is not mounted yet.
program='cd /proj/job; cat ../early/input >>log; until [ -e /tmp/gate ]; do sleep 0.1; done; cat ../late/input >>log'
log=/data/export/job/log
mkdir -p submit && cd submit
[ "$(grep -c ' /proj/' /proc/mounts)" = 0 ]
if [ ! -e $log ]; then
	lam batch sh -ec "$program" &
	until [ -s $log ]; do
		kill -0 $!
		sleep 0.1
	done
	kill -TERM $!
	wait $! || [ $? = 75 ]
else
	touch /tmp/gate
	lam batch sh -ec "$program"
	[ "$(xargs <$log)" = "early late" ]
	grep ' /proj/late ' /proc/mounts
fi
