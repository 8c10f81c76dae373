package journal

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/gate"
)

// epoch is the journal in which this process records changes, with what the process remembers of its records. It is safe
// for concurrent use.
type epoch struct {
	store *diskEpoch

	v     *volume
	users atomic.Int32

	watcher    *access.Watcher
	heldCaches func() map[string]bool // at this epoch and those before; see listHeldCaches
	outside    *outsideRecorder

	mu      sync.Mutex
	dirs    map[fileID]bool   // that were entered: made after the epoch?
	missed  map[fileID]int    // how often a directory was not where this node took it to be
	visited map[gate.Key]bool // names that other nodes know this one to use
	parts   map[fileID]*parts // of files whose writes are announced
}

// openToRecord opens the journal of an epoch. The caller prepares and closes it.
func (v *volume) openToRecord(n job.Epoch) (*epoch, error) {
	stored, err := v.store.open(n)
	if err != nil {
		return nil, err
	}
	e := &epoch{
		store: stored, v: v, outside: newOutsideRecorder(stored, &v.appenders),
		dirs: map[fileID]bool{}, missed: map[fileID]int{}, visited: map[gate.Key]bool{}, parts: map[fileID]*parts{},
	}
	e.heldCaches = sync.OnceValue(func() map[string]bool { return v.store.readPaths(0, heldPrefix) })
	e.users.Store(1)
	return e, nil
}

// close releases the journal.
func (e *epoch) close() {
	if e.users.Add(-1) > 0 {
		return
	}
	for id := range e.parts {
		e.forgetParts(id)
	}
	if e.watcher != nil {
		e.watcher.Close()
	}
	e.outside.close()
	e.store.close()
}

// prepare makes the journal ready for the records of this process.
func (e *epoch) prepare() error {
	v := e.v
	e.watcher = v.newWatcher(e)
	if err := v.store.disk.unlink(e.store.dir.fd, tracked); err != nil && !vanished(err) { // accesses will lack ours
		return err
	}
	switch {
	case v.store.found:
		return nil
	case !v.store.alone || v.store.format == 1:
		return v.store.withRoom(e.store.table.UseLinks)
	}
	leftover, _ := e.store.table.UseLog() // else the links do
	for _, kind := range frequent() {
		if leftover {
			if err := errors.Join(v.store.discard(e.store.dir.fd, kind), v.store.disk.mkdir(e.store.dir.fd, kind)); err != nil {
				return err
			}
		}
	}
	return nil
}
