package process

import (
	"slices"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// MapCache keeps what Layout has read of smaps, for as long as the process stays frozen. Reading it walks all
// page tables, which takes longer than to roll back a process that has changed little. The zero value is ready.
type MapCache struct {
	seen    []procfs.Map
	current bool // Layout has changed nothing since
}

// Seen returns the mappings as Layout has last found them, before it changed any.
func (c *MapCache) Seen() []procfs.Map { return c.seen }

// read is f.SMaps. c may be nil.
func (c *MapCache) read(f *ptrace.Frozen) (_ []procfs.Map, err error) {
	if c == nil {
		return f.SMaps()
	}
	if c.current { // others may have removed or renamed a mapped file
		if now, err := f.Maps(); err != nil || slices.EqualFunc(now, c.seen, sameLine) {
			return c.seen, err
		}
	}
	c.seen, err = f.SMaps()
	c.current = err == nil
	return c.seen, err
}

// outdate notes that the mappings are being changed. c may be nil.
func (c *MapCache) outdate() {
	if c != nil {
		c.current = false
	}
}

// sameLine compares what /proc/PID/maps shows of two mappings.
func sameLine(a, b procfs.Map) bool {
	return a.Range == b.Range && a.Prot == b.Prot && a.Shared == b.Shared && a.Offset == b.Offset &&
		a.Dev == b.Dev && a.Ino == b.Ino && a.Path == b.Path && a.Gone == b.Gone
}
