package journal

import (
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/scratchdir"
)

// outsideChange is what the job is about to do to a path, or how it holds the file at an epoch.
type outsideChange struct {
	Op    outsideOp
	Flags int // of open(2)

	// As in outsideEvent.
	blind   bool
	at      int64
	scratch scratchdir.Class
}

// outsideTracker follows the names that the processes of a node change, over all epochs. It is safe for concurrent use.
type outsideTracker struct {
	scratch *scratchdir.Names // nil if scratch files are not tracked
	names   outsideNames
}

// scratchClass says whether the job's images hold a file.
func (t *outsideTracker) scratchClass(name string) scratchdir.Class {
	if t.scratch == nil {
		return scratchdir.Other
	}
	return t.scratch.Class(name)
}

// trackName tells the records of scratch files, and takeNames, of a change.
func (t *outsideTracker) trackName(name string, c outsideChange) {
	switch {
	case t.scratch == nil:
	case c.Op == opReplace, c.Op == opMade, c.Op == opOpen && c.Flags&unix.O_TRUNC != 0:
		t.scratch.Create(name)
	case c.Op == opBlind, c.Op == opOpen:
		t.scratch.Write(name, c.Op == opBlind || c.Flags&unix.O_CREAT != 0)
	}
	if c.Op != opScratch && !aside.Disposable(name) && (t.scratch == nil || !t.scratch.Has(name)) {
		t.names.note(name, c.Op)
	}
}

// trackHeld tells takeNames of a file that the job can write at an epoch.
func (t *outsideTracker) trackHeld(name string) {
	if t.scratch == nil || !t.scratch.Has(name) {
		t.names.note(name, opHold)
	}
}

// describe returns what the log gets of a change; it has no Op if that is nothing. logged is false for a change that
// matters only to the scratch files.
func (t *outsideTracker) describe(all diskVolumes, name string, c outsideChange) (_ outsideChange, logged bool) {
	opens := c.Op == opOpen
	switch c.scratch, c.blind = t.scratchClass(name), opens; {
	case !opens:
		c.Flags = 0
	case exclusive(c.Flags), c.Flags&unix.O_TRUNC != 0:
		c.Op, c.Flags, c.blind = opReplace, 0, false
	}
	switch {
	case c.Op != opScratch && isLogged(all, name) && (c.Op != opOpen || c.Flags&unix.O_ACCMODE != 0):
		return c, true
	case c.scratch == scratchdir.Stored && c.Op == opScratch, c.scratch != scratchdir.Other && aside.Disposable(name):
		if st, err := os.Lstat(name); c.Op != opMove || err != nil || !st.IsDir() { // that is not rolled back, and has to be named
			c.Op = opScratch
		}
		return outsideChange{Op: c.Op, at: time.Now().Unix(), scratch: c.scratch}, false
	}
	return outsideChange{}, false
}

// takeNames returns the files that were written since the last call, with true for those that are held at the epoch.
func (t *outsideTracker) takeNames() map[string]bool {
	n := &t.names
	n.mu.Lock()
	defer n.mu.Unlock()
	all := n.held
	n.held = nil
	return all
}

// mostOutsideNames bounds the names that are collected between two epochs.
const mostOutsideNames = 4096

// outsideNames collects the result of takeNames. It is safe for concurrent use.
type outsideNames struct {
	mu   sync.Mutex
	held map[string]bool
}

// note follows an event of the log.
func (n *outsideNames) note(name string, op outsideOp) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.held == nil {
		n.held = map[string]bool{}
	}
	switch {
	case op == opHold:
		n.held[name] = true
	case op == opRemove, op == opMove:
		delete(n.held, name)
	case len(n.held) < mostOutsideNames:
		n.held[name] = false
	}
}
