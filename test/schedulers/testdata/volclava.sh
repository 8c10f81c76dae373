#!/bin/bash
# Starts the installation of volclava around $LSF_SERVERDIR, with a new configuration in $LSF_ENVDIR.
#
#	volclava.sh server NODE...
#	volclava.sh node
set -e
if [ "$1" = server ]; then
	mkdir -p "$LSF_ENVDIR"/{log,work/logdir}
	cd "$LSF_ENVDIR"
	cp "$LSF_SERVERDIR"/../etc/{lsf.shared,lsf.task,lsb.users} .
	printf '%s\n' "LSF_SERVERDIR=$LSF_SERVERDIR" "LSF_BINDIR=$LSF_BINDIR" {LSF_ENV,LSF_CONF,LSB_CONF}"DIR=$PWD" "LSB_SHAREDIR=$PWD/work" "LSF_LOGDIR=$PWD/log" \
		LSF_LIM_PORT=6322 LSF_RES_PORT=6323 LSB_MBD_PORT=6324 LSB_SBD_PORT=6325 LSF_AUTH=eauth LSB_MAILPROG=/bin/true >lsf.conf
	section() { printf '%s\n' "Begin $1" "${@:2}" "End $1"; }
	nodes=("${@:2}")
	{
		section ClusterAdmins 'Administrators = root'
		section Host 'HOSTNAME model type server r1m RESOURCES' 'n1 IntelI5 linux 1 - ()' "${nodes[@]/%/ IntelI5 linux 1 - ()}"
	} >lsf.cluster.volclava
	section Host 'HOST_NAME MXJ' 'n1 0' "${nodes[@]/%/ 8}" >lsb.hosts
	section Queue 'QUEUE_NAME = normal' >lsb.queues
	section Parameters 'DEFAULT_QUEUE = normal' 'MBD_SLEEP_TIME = 1' 'SBD_SLEEP_TIME = 1' 'JOB_ACCEPT_INTERVAL = 0' 'JOB_TERMINATE_INTERVAL = 3' >lsb.params
fi
for daemon in lim res sbatchd; do "$LSF_SERVERDIR/$daemon"; done
