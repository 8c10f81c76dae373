#!/bin/bash
# Starts the installation of OpenPBS in $PBS_EXEC, with the configuration $PBS_CONF_FILE. Its pbs_iff must be setuid.
#
#	openpbs.sh server NODE...
#	openpbs.sh node
set -e
PATH=$PATH:$PBS_EXEC/sbin
home=/var/spool/pbs
if [ "$1" = node ]; then
	mkdir -p $home/{aux,checkpoint,mom_logs,mom_priv/{jobs,hooks/tmp},spool,undelivered}
	chmod 1777 $home/{spool,undelivered}
	printf '%s\n' "PATH=$PATH" "PBS_CONF_FILE=$PBS_CONF_FILE" >$home/pbs_environment
	printf '%s\n' '$usecp *:/ /' '$tmpdir /tmp' '$min_check_poll 1' '$max_check_poll 2' >$home/mom_priv/config
	exec pbs_mom
fi
printf '%s\n' PBS_SERVER=n1 PBS_START_{SERVER,SCHED,COMM}=1 PBS_START_MOM=0 "PBS_EXEC=$PBS_EXEC" PBS_HOME=$home >"$PBS_CONF_FILE"
mount -t tmpfs -o mode=755 run /run
install -d -o postgres /run/postgresql
"$PBS_EXEC/libexec/pbs_habitat"
pbs_comm
pbs_sched
pbs_server
until qmgr -c 'set server flatuid = true, job_history_enable = true, scheduler_iteration = 2'; do sleep 0.5; done
for node in "${@:2}"; do
	qmgr -c "create node $node resources_available.ncpus = 8"
done
