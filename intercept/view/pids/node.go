package pids

import (
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/limits"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// request goes from init to Serve. Both ends are the same program.
type request struct{ Op, ID int32 }

const (
	opDraw    = iota // answered by a batch
	opProbe          // answered by an errno, as int32
	opRelease        // not answered
)

// batch has ids that were drawn together, and so are mostly consecutive; 0 where none could be had.
type batch [8]int32

// Reserve occupies an id of the caller's pid namespace from job.FirstPID to below limit. It returns 0 if there is none.
func Reserve(limit int) kernel.Placeholder {
	lowest := job.FirstPID
	for range 2 * job.FirstPID {
		p, err := kernel.StartPlaceholder()
		if err != nil {
			return 0
		}
		if lowest <= int(p) && int(p) < limit {
			return p
		}
		if p.End(); int(p) >= limit {
			return 0
		}
		if lowest == job.FirstPID { // else all nodes that have just booted would give the same ids
			lowest += rand.N(job.FirstPID) //nolint:gosec // no secret
		}
		kernel.SchedYield() // for its end
	}
	return 0
}

// Serve answers the Handler of one init, in a process outside of its pid namespace, until the connection ends. The ids are
// below limit.
func Serve(init io.ReadWriteCloser, limit int) {
	held := map[kernel.Placeholder]bool{}
	defer func() {
		for p := range held {
			p.End()
		}
		_ = init.Close() // nothing is buffered
	}()
	// Placeholders count against the job's limits. Beyond their share, an id is free again at once, but the node gives it
	// out last.
	const share = 16
	most := int64(procfs.PIDMax())
	free, _ := limits.CountFreeThreads(most)
	most = min(most, free) / share
	for q := (request{}); binary.Read(init, binary.NativeEndian, &q) == nil; {
		var answer any
		switch p := kernel.Placeholder(q.ID); q.Op {
		case opDraw:
			var ids batch
			for i := range ids {
				if p = Reserve(limit); p == 0 {
					break
				}
				if ids[i] = int32(p); int64(len(held)) < most {
					held[p] = true
				} else {
					p.End()
				}
			}
			answer = ids
		case opProbe:
			answer = int32(probe(int(q.ID)))
		case opRelease:
			if held[p] {
				delete(held, p)
				p.End()
			}
			continue
		}
		if binary.Write(init, binary.NativeEndian, answer) != nil {
			return
		}
	}
}

// probe returns the result of kill(pid, 0), to which this process and its placeholders do not count.
func probe(pid int) unix.Errno {
	if self := unix.Getpid(); pid != self && unix.Tgkill(self, pid, 0) == nil {
		return unix.ESRCH
	}
	errno, _ := errors.AsType[unix.Errno](unix.Kill(pid, 0))
	return errno
}

// node is init's end of the connection to Serve. Safe for concurrent use.
type node struct {
	conn   io.ReadWriter
	asking sync.Mutex
}

func (n *node) ask(q request, answer any) error {
	n.asking.Lock()
	defer n.asking.Unlock()
	if err := binary.Write(n.conn, binary.NativeEndian, q); err != nil {
		return err
	}
	return binary.Read(n.conn, binary.NativeEndian, answer)
}

// supply sends ids to a channel as it has room, and 0 for each batch that is not full. It ends with the connection.
func (n *node) supply(to chan<- int) {
	defer close(to)
	for ids := (batch{}); n.ask(request{Op: opDraw}, &ids) == nil; {
		for _, id := range ids {
			if to <- int(id); id == 0 {
				break
			}
		}
	}
}

// probe returns the result of kill(pid, 0) on the node.
func (n *node) probe(pid int) unix.Errno {
	var errno int32
	if n.ask(request{Op: opProbe, ID: int32(pid)}, &errno) != nil {
		return unix.ESRCH
	}
	return unix.Errno(errno)
}

// release frees an id. If the connection has ended, all are free.
func (n *node) release(id int) {
	_ = binary.Write(n.conn, binary.NativeEndian, request{Op: opRelease, ID: int32(id)})
}
