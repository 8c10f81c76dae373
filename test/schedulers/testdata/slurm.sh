#!/bin/bash
# Starts four Slurm clusters of one node in the directory $1: east and west form a federation, and one and two have
# the same ClusterName. The configuration of each is $1/NAME/slurm.conf.
set -e
mkdir "$1" && cd "$1"
ip address add 192.0.2.1/32 dev lo # getaddrinfo wants an address beside 127.0.0.1
retry() { until "$@" >/dev/null 2>&1; do sleep 0.2; done; }
idle() { sinfo --noheader --states=idle --format=%N | grep n1; }
joined() { scontrol show federation | grep Synced:Yes; }

# configure DIRECTORY CLUSTER PORT ACCOUNTING
configure() {
	mkdir "$1"
	cat >"$1/slurm.conf" <<-END
		ClusterName=$2
		SlurmctldHost=n1
		SlurmctldPort=$3
		SlurmdPort=$(($3 + 1))
		AuthType=auth/none
		CredType=cred/none
		AccountingStorageType=accounting_storage/$4
		StateSaveLocation=$PWD/$1
		SlurmdSpoolDir=$PWD/$1/spool
		SlurmctldPidFile=$PWD/$1/slurmctld.pid
		SlurmdPidFile=$PWD/$1/slurmd.pid
		ProctrackType=proctrack/linuxproc
		SelectType=select/cons_tres
		SelectTypeParameters=CR_CPU
		SlurmdParameters=config_overrides
		SchedulerParameters=batch_sched_delay=0,sched_interval=1
		MailProg=/bin/true
		KillWait=3
		NodeName=n1 CPUs=8
		PartitionName=main Nodes=n1 Default=yes
	END
}
configure east east 7010 slurmdbd
configure west west 7020 slurmdbd
configure one twin 7030 none
configure two twin 7040 none

mkdir -p /dev/shm/db/mysql
database=(mariadbd --no-defaults --user=root --datadir=/dev/shm/db --socket=/dev/shm/db/socket --bind-address=127.0.0.1
	--skip-grant-tables --innodb-buffer-pool-size=32M --innodb-log-file-size=8M)
cat - /usr/share/mysql/mysql_system_tables.sql <<<'use mysql;' | "${database[@]}" --bootstrap
setsid -f "${database[@]}" >database.log 2>&1
retry test -S /dev/shm/db/socket
install -m 600 /dev/stdin east/slurmdbd.conf <<-END
	AuthType=auth/none
	DbdHost=n1
	StorageType=accounting_storage/mysql
	StorageHost=127.0.0.1
	PidFile=$PWD/slurmdbd.pid
END
export SLURM_CONF=$PWD/east/slurm.conf
setsid -f slurmdbd -D >slurmdbd.log 2>&1
retry sacctmgr --immediate add cluster east,west

for name in one two west east; do
	SLURM_CONF=$PWD/$name/slurm.conf
	setsid -f slurmctld -D >$name/slurmctld.log 2>&1
	setsid -f slurmd -D >$name/slurmd.log 2>&1
done
for name in one two west east; do
	SLURM_CONF=$PWD/$name/slurm.conf
	retry idle
done
sacctmgr --immediate add federation both clusters=east,west
retry joined
