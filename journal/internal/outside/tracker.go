package outside

import (
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/store"
)

// Change is what the job is about to do to a path, or how it holds the file at an epoch.
type Change struct {
	Op    Op
	Flags int // of open(2)

	// As in event.
	blind   bool
	at      int64
	scratch scratchdir.Class
}

// Tracker follows the names that the processes of a node change, over all epochs. It is safe for concurrent use.
type Tracker struct {
	Scratch *scratchdir.Names // nil if scratch files are not tracked
	names   writtenNames
}

// ScratchClass says whether the job's images hold a file.
func (t *Tracker) ScratchClass(name string) scratchdir.Class {
	if t.Scratch == nil {
		return scratchdir.Other
	}
	return t.Scratch.Class(name)
}

// TrackName tells the records of scratch files, and TakeNames, of a change.
func (t *Tracker) TrackName(name string, c Change) {
	switch {
	case t.Scratch == nil:
	case c.Op == OpReplace, c.Op == OpMade, c.Op == OpOpen && c.Flags&unix.O_TRUNC != 0:
		t.Scratch.Create(name)
	case c.Op == OpBlind, c.Op == OpOpen:
		t.Scratch.Write(name, c.Op == OpBlind || c.Flags&unix.O_CREAT != 0)
	}
	if c.Op != OpScratch && !aside.Disposable(name) && (t.Scratch == nil || !t.Scratch.Has(name)) {
		t.names.note(name, c.Op)
	}
}

// TrackHeld tells TakeNames of a file that the job can write at an epoch.
func (t *Tracker) TrackHeld(name string) {
	if t.Scratch == nil || !t.Scratch.Has(name) {
		t.names.note(name, OpHold)
	}
}

// Describe returns what the log gets of a change; it has no Op if that is nothing. logged is false for a change that
// matters only to the scratch files.
func (t *Tracker) Describe(all store.Volumes, name string, c Change) (_ Change, logged bool) {
	opens := c.Op == OpOpen
	switch c.scratch, c.blind = t.ScratchClass(name), opens; {
	case !opens:
		c.Flags = 0
	case call.Exclusive(c.Flags), c.Flags&unix.O_TRUNC != 0:
		c.Op, c.Flags, c.blind = OpReplace, 0, false
	}
	switch {
	case c.Op != OpScratch && IsLogged(all, name) && (c.Op != OpOpen || c.Flags&unix.O_ACCMODE != 0):
		return c, true
	case c.scratch == scratchdir.Stored && c.Op == OpScratch, c.scratch != scratchdir.Other && aside.Disposable(name):
		if st, err := os.Lstat(name); c.Op != OpMove || err != nil || !st.IsDir() { // that is not rolled back, and has to be named
			c.Op = OpScratch
		}
		return Change{Op: c.Op, at: time.Now().Unix(), scratch: c.scratch}, false
	}
	return Change{}, false
}

// TakeNames returns the files that were written since the last call, with true for those that are held at the epoch.
func (t *Tracker) TakeNames() map[string]bool {
	n := &t.names
	n.mu.Lock()
	defer n.mu.Unlock()
	all := n.held
	n.held = nil
	return all
}

// HasWritten reports whether TakeNames would return a file.
func (t *Tracker) HasWritten(name string) bool {
	t.names.mu.Lock()
	defer t.names.mu.Unlock()
	_, written := t.names.held[name]
	return written
}

// mostNames bounds the names that are collected between two epochs.
const mostNames = 4096

// writtenNames collects the result of TakeNames. It is safe for concurrent use.
type writtenNames struct {
	mu   sync.Mutex
	held map[string]bool
}

// note follows an event of the log.
func (n *writtenNames) note(name string, op Op) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.held == nil {
		n.held = map[string]bool{}
	}
	switch {
	case op == OpHold:
		n.held[name] = true
	case op == OpRemove, op == OpMove:
		delete(n.held, name)
	case len(n.held) < mostNames:
		n.held[name] = false
	}
}
