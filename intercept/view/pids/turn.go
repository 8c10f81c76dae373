package pids

import (
	"bytes"
	"math"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// turn lets one clone(2) at a time take an id, and chooses that id for processes. Safe for concurrent use.
type turn struct {
	counter *os.File // kernel.LastPIDPath
	supply  func() <-chan int
	foreign func(id int) bool
	watch   func(id int) // gets each id of the supply, once it is taken or will not be

	// caller is the thread of the pending clone, or 0. A signal may make that call start over, which must not wait for itself.
	caller atomic.Int64

	mu       sync.Mutex
	pending  clone
	previous int         // the id that was chosen last
	silent   bool        // the supply has failed to come in time
	settler  *time.Timer // for the last clone of a series
}

// clone is a call that may not have taken its id yet.
type clone struct {
	last  int // what the counter shows until then
	id    int // of the supply; 0: none
	began time.Time
}

func newTurn(n *node, foreign func(int) bool, watch func(int)) (*turn, error) {
	counter, err := kernel.OpenLastPID()
	if err != nil {
		return nil, err
	}
	t := &turn{counter: counter, foreign: foreign, watch: watch, previous: math.MaxInt}
	t.supply = sync.OnceValue(func() <-chan int {
		ids := make(chan int, 2) // the next batch is drawn while these last
		go n.supply(ids)
		return ids
	})
	t.settler = time.AfterFunc(math.MaxInt64, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.settle()
	})
	return t, nil
}

// beginThread lets tid make a thread, by proceed. Until then that would look as if its call had failed.
func (t *turn) beginThread(tid int, proceed func()) {
	t.caller.CompareAndSwap(int64(tid), 0)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pending = clone{last: t.settle(), began: time.Now()}
	t.caller.Store(int64(tid))
	proceed()
}

// beginProcess is the same for a process, and returns the id for that; 0 if there is none to be had.
func (t *turn) beginProcess(tid int, proceed func()) int {
	const settleAfter = 5 * time.Millisecond
	t.caller.CompareAndSwap(int64(tid), 0)
	t.mu.Lock()
	defer t.mu.Unlock()
	defer proceed()
	last := t.settle()
	id := t.choose(last)
	if id != 0 {
		if _, err := t.counter.WriteAt(strconv.AppendInt(nil, int64(id-1), 10), 0); err != nil {
			t.watch(id)
			return 0
		}
		last, t.previous = id-1, id
		t.settler.Reset(settleAfter)
	}
	t.pending = clone{last: last, id: id, began: time.Now()}
	t.caller.Store(int64(tid))
	return id
}

// choose returns the next id of the supply that the job can use, or 0. The counter shows last.
func (t *turn) choose(last int) int {
	const mostTries = 1024
	for try := range mostTries {
		id := t.receive()
		// Threads have had the ids that the counter has passed since those were drawn, and a rollback may need them again.
		passed := try < 2*len(batch{}) && t.previous < id && id <= last
		if id == 0 || !passed && !t.foreign(id) && isFree(id) {
			return id
		}
		t.watch(id)
	}
	return 0
}

// isFree reports whether no thread or process group has an id.
func isFree(id int) bool {
	return unix.Kill(id, 0) == unix.ESRCH && unix.Kill(-id, 0) == unix.ESRCH //nolint:errorlint // errnos
}

// receive returns the next id of the supply, or 0. A node that is silent delays only one fork.
func (t *turn) receive() (id int) {
	select {
	case id = <-t.supply():
	default:
		if t.silent {
			return 0
		}
		select {
		case id = <-t.supply():
		case <-time.After(patience):
		}
	}
	t.silent = id == 0
	return id
}

// settle waits until the pending clone has taken its id or has failed, and returns the counter.
func (t *turn) settle() (last int) {
	const (
		spin = 300 * time.Microsecond // about a fork of a small process
		nap  = 200 * time.Microsecond
	)
	p := t.pending
	for last = t.readCounter(); t.caller.Load() != 0 && last == p.last; last = t.readCounter() {
		waited := time.Since(p.began)
		if waited < spin {
			kernel.SchedYield()
			continue
		}
		if waited > patience || !mayClone(int(t.caller.Load())) {
			last = t.readCounter()
			break
		}
		time.Sleep(nap)
	}
	t.caller.Store(0)
	if t.pending = (clone{}); p.id != 0 {
		t.watch(p.id)
	}
	return last
}

// mayClone reports whether a thread may be on its way into clone(2), or inside.
func mayClone(tid int) bool {
	st, err := procfs.ReadStatus(tid)
	return err == nil && (st.State == 'R' || st.State == 'D' || st.State == 't' || st.Tgid == 1) // init's own call waits for a worker
}

// readCounter returns the id that the namespace has given out last.
func (t *turn) readCounter() int {
	var text [16]byte
	n, _ := unix.Pread(int(t.counter.Fd()), text[:], 0)
	last, _ := strconv.Atoi(string(bytes.TrimSpace(text[:max(n, 0)])))
	return last
}
