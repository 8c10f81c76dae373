package record

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Epoch is the journal in which this process records changes, with what the process remembers of its records. It is safe
// for concurrent use.
type Epoch struct {
	Store *store.Epoch

	v     *Volume
	users atomic.Int32

	Watcher   *access.Watcher
	inherited func() traces
	reads     readLog
	outside   *outside.Writer

	mu      sync.Mutex
	dirs    map[vfs.ID]bool   // that were entered: made after the epoch?
	missed  map[vfs.ID]int    // how often a directory was not where this node took it to be
	visited map[gate.Key]bool // names that other nodes know this one to use
	parts   map[vfs.ID]*parts // of files whose writes are announced
}

// openToRecord opens the journal of an epoch. The caller prepares and closes it.
func (v *Volume) openToRecord(n job.Epoch) (*Epoch, error) {
	stored, err := v.Store.Open(n)
	if err != nil {
		return nil, err
	}
	e := &Epoch{
		Store: stored, v: v, outside: outside.NewWriter(stored, &v.appenders),
		dirs: map[vfs.ID]bool{}, missed: map[vfs.ID]int{}, visited: map[gate.Key]bool{}, parts: map[vfs.ID]*parts{},
	}
	e.reads.prepare(stored)
	e.inherited = sync.OnceValue(v.findTraces)
	e.users.Store(1)
	return e, nil
}

// close releases the journal.
func (e *Epoch) close() {
	if e.users.Add(-1) > 0 {
		return
	}
	for id := range e.parts {
		e.forgetParts(id)
	}
	if e.Watcher != nil {
		e.Watcher.Close()
	}
	e.outside.Close()
	e.reads.close()
	e.Store.Close()
}

// prepare makes the journal ready for the records of this process.
func (e *Epoch) prepare() error {
	v := e.v
	e.Watcher = v.newWatcher(e)
	if err := v.Store.Disk.Unlink(e.Store.Dir.FD, store.Tracked); err != nil && !vfs.Vanished(err) { // accesses will lack ours
		return err
	}
	switch {
	case v.Store.Found:
		return nil
	case !v.Store.Alone || v.Store.Format == 1:
		return v.Store.WithRoom(e.Store.Table.UseLinks)
	}
	leftover, _ := e.Store.Table.UseLog() // else the links do
	for _, kind := range store.Frequent() {
		if leftover {
			if err := errors.Join(v.Store.Discard(e.Store.Dir.FD, kind), v.Store.Disk.Mkdir(e.Store.Dir.FD, kind)); err != nil {
				return err
			}
		}
	}
	return nil
}
