package slurmtest

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
)

// hub is the machine of munged. The links of machines with their own network end there.
const hub = "munge"

// addr is the address of a machine.
func (c *Cluster) addr(name string) string {
	if !c.site {
		return "127.0.0.1"
	}
	return fmt.Sprintf("10.60.0.%d", 1+slices.Index(append(slices.Clone(c.all), "ctl", hub, dbd), name))
}

// settings make Slurm as quick as it can be. A job starts within a second of its
// submission (sched_interval, bf_interval: 1 s is the least). A requeued one waits
// for cred_expire, 120 s, unless Await shortens that; with a lower one, steps fail that begin
// late on a busy machine. A job is killed KillWait after the SIGTERM. A node that was off is used
// again once it was pinged, which happens every third of SlurmdTimeout.
//
// Slurm looks at time limits every 30 seconds, and that cannot be set. A job in
// the partition short ends after 60 to 90 seconds, the warning of --signal=@N comes
// N to N+30 seconds before the limit, and a GraceTime lasts until the next look. A
// test that needs no warning saves a minute: submit with a time limit, then
// `scontrol update JobId=ID EndTime=now+1`.
//
// config_overrides lets nodes have more cores than the machine.
//
// Without PrologFlags=Alloc, a job that Await hurries gets no prolog on nodes that it had before. With
// it, slurmd 22.05 counts the prologs of other jobs as seconds of a timeout, and drains a node on which
// more than ten jobs start at once: hence the limits on starts.
const settings = `
ClusterName=lam
SlurmctldHost=ctl(ADDR)
SlurmctldPort=PORT
SlurmUser=USER
SlurmdUser=USER
StateSaveLocation=DIR/state
SlurmdSpoolDir=DIR/%n
SlurmctldPidFile=DIR/ctl.pid
SlurmdPidFile=DIR/%n.pid
SlurmctldLogFile=DIR/ctl.log
SlurmdLogFile=DIR/%n.log
AuthType=auth/munge
CredType=cred/munge
AuthInfo=socket=DIR/munge.sock
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
Prolog=DIR/prolog
PrologFlags=Alloc
TaskProlog=DIR/task-prolog
JobAcctGatherType=jobacct_gather/none
AccountingStorageType=accounting_storage/none
SelectType=select/cons_tres
SelectTypeParameters=CR_Core
MpiDefault=none
ReturnToService=2
TCPTimeout=2
KillWait=2
SlurmdTimeout=60
SlurmdParameters=config_overrides
SchedulerParameters=sched_interval=1,bf_interval=1,bf_resolution=1,batch_sched_delay=0,sched_max_job_start=3,bf_max_job_start=2
PreemptType=preempt/partition_prio
PreemptMode=REQUEUE
`

// partitions: jobs of urgent take the nodes of all others, which are requeued, or
// cancelled in the partition of that name.
const partitions = `
PartitionName=main Nodes=ALL Default=YES PriorityTier=1
PartitionName=short Nodes=ALL PriorityTier=1 MaxTime=1
PartitionName=cancel Nodes=ALL PriorityTier=1 PreemptMode=CANCEL
PartitionName=urgent Nodes=ALL PriorityTier=10 PreemptMode=OFF
`

// conf is the text of slurm.conf. Ports are those of slurmctld and of the nodes.
func (c *Cluster) conf(ports []int) string {
	text, node := settings, "CPUs=4 RealMemory=4000"
	if c.site {
		text, node = text+siteSettings, fmt.Sprintf("CPUs=%d RealMemory=10000", runtime.NumCPU()) // jobs are bound to processors, which have to exist
	}
	text = strings.NewReplacer("PORT", fmt.Sprint(ports[0]), "ADDR", c.addr("ctl"), "DBD", c.addr(dbd)).Replace(c.fill(text))
	for i, n := range c.Nodes {
		text += fmt.Sprintf("NodeName=%s NodeAddr=%s Port=%d %s\n", n, c.addr(n), ports[1+i], node)
	}
	return text + partitions
}

// fill puts directories and the user into a text.
func (c *Cluster) fill(text string) string {
	return strings.NewReplacer("DIR", c.top+"/etc", "TOP", c.top, "USER", c.User.Username).Replace(text)
}
