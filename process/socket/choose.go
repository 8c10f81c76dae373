package socket

import (
	"errors"
	"math"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

const (
	// promotedMost bounds the promoted connections of a pod. Each takes a port of its host, which has 28,232
	// by default, and an entry in the tables of firewalls.
	promotedMost = 16384
	// spareFDs is how many free descriptors a process needs to be given sockets at a tolerable rate.
	spareFDs = 8
	// restMost bounds the checkpoints that are left out after failures, as a power of two.
	restMost = 6
)

// rest counts the checkpoints in a row at which no connection with some pod could be promoted. Each try can
// stall the job for seconds, so ever more checkpoints go without one.
type rest struct{ failures, left int }

// choose pins the connections that are better left in the network of the pods. The other ends learn of
// that from the marks.
func (t *promotions) choose(set *Set) {
	if t == nil || t.hosted != nil {
		return
	}
	below := map[int]int{}     // by process: the descriptors at which it can be given a socket
	accepted := map[int]bool{} // by process
	wanted := map[*end]bool{}  // one holder is enough, as the children of a rank inherit its sockets
	for _, s := range set.slots {
		e := set.byCookie[s.Cookie]
		if e.promoted != nil || t.roomFor(e) == 0 {
			continue
		}
		if _, known := below[s.PID]; !known {
			free, limit := freeFDs(s.PID)
			if free < spareFDs {
				limit = 0
			}
			below[s.PID], accepted[s.PID] = limit, t.only == nil || t.only(s.PID)
		}
		wanted[e] = wanted[e] || accepted[s.PID]
		e.pinned = s.FD >= below[s.PID] || e.greeting
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	// A promoted connection takes two descriptors of ours, and a third while it is settled. Half of all
	// stay free for images and recoveries.
	free, limit := freeFDs(os.Getpid())
	more := min((free-limit/2)/3, t.most-len(t.byCookie))
	for _, e := range set.ends {
		if e.promoted != nil || t.roomFor(e) == 0 {
			continue
		}
		if e.pinned = !wanted[e] || more <= 0 || t.rests[e.remote.Addr()].left > 0; !e.pinned {
			more--
		}
	}
}

// greetingMost bounds the first message on a connection of an MPI library, in bytes.
const greetingMost = 256

// awaitsGreeting reports whether an end could be promoted, but has to be introduced first.
func (t *promotions) awaitsGreeting(e *end) bool {
	return t != nil && t.only != nil && e.promoted == nil && t.roomFor(e) > 0 && !t.introduced(e)
}

// introduced reports whether an end has written something, or read more than a greeting. Before that, Open MPI
// may still ask for the peer's address, and would drop a connection that comes from a host.
func (t *promotions) introduced(e *end) bool {
	info, err1 := t.sys.TCPInfo(e.fd())
	unsent, err2 := t.sys.SockIoctl(e.fd(), unix.SIOCOUTQ)
	unread, err3 := t.sys.SockIoctl(e.fd(), unix.SIOCINQ)
	const syn = 1 // may count as acknowledged
	return errors.Join(err1, err2, err3) == nil && (info.Acked > syn || unsent > 0 || info.Received > uint64(unread)+greetingMost)
}

// freeFDs returns how many more descriptors a process may open, and its limit; 0 if that is not known.
func freeFDs(pid int) (free, limit int) {
	var l unix.Rlimit
	open, err := procfs.FDs(pid)
	if err != nil || unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &l) != nil {
		return 0, 0
	}
	limit = int(min(l.Cur, math.MaxInt32))
	return limit - len(slices.DeleteFunc(open, func(fd int) bool { return fd >= limit })), limit
}

// tried takes the outcome of a checkpoint: for each pod with which promotions were tried, whether one succeeded.
func (t *promotions) tried(worked map[netip.Addr]bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for pod, r := range t.rests {
		t.rests[pod] = rest{r.failures, max(r.left-1, 0)}
	}
	for pod, ok := range worked {
		if n := t.rests[pod].failures; ok {
			delete(t.rests, pod)
		} else {
			t.rests[pod] = rest{n + 1, 1<<min(n, restMost) - 1}
		}
	}
}
