package mpi

import (
	"context"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// LoadedBy reports whether a process has loaded the library of MPICH or Open MPI, or of an MPI that names its
// files like them. The launchers and their daemons have not.
func LoadedBy(pid int) bool { return netcall.LoadsMPI(pid) }

// connectedLook is how often WatchConnections looks.
const connectedLook = 250 * time.Millisecond

// WatchConnections calls tell whenever the pod has made new TCP connections while it runs MPI processes, once no
// more follow. It ends with ctx.
func WatchConnections(ctx context.Context, processes func() map[int]job.Rank, tell func()) error {
	var o opens
	pending := false
	for range wait.AlignedTicks(ctx, connectedLook) {
		snmp, _ := os.ReadFile("/proc/self/net/snmp") // nothing: the next periodic checkpoint promotes
		if pending = o.settled(string(snmp)) || pending; !pending {
			continue
		}
		pids := slices.Collect(maps.Keys(processes()))
		if pending = len(pids) == 0; slices.ContainsFunc(pids, LoadedBy) { // a restore makes the sockets first
			tell()
		}
	}
	return ctx.Err()
}

// opens follows the TCP counters of a network.
type opens struct {
	count     uint64 // of connections that were ever made; restored ones are not counted
	connected bool
	news      bool
}

// settled takes the next reading of /proc/net/snmp, and reports whether it is the first without a new
// connection after some with one.
func (o *opens) settled(snmp string) bool {
	count := procfs.SNMPCounter(snmp, "Tcp", "ActiveOpens") + procfs.SNMPCounter(snmp, "Tcp", "PassiveOpens")
	connected := procfs.SNMPCounter(snmp, "Tcp", "CurrEstab") > 0
	had := o.news
	*o = opens{count: count, connected: connected, news: connected && (count != o.count || !o.connected)}
	return had && connected && !o.news
}
