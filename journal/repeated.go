package journal

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
)

// IsNoted reports whether NoteWrite would have nothing to do, as for most writes after a file's first in an epoch. It
// needs no descriptor and no path: link is the program's descriptor in /proc. part tells which bytes are written, and
// is called only if that matters; if it fails, they may be any.
//
// Expected errors: those of a look-up.
func (j *Journal) IsNoted(link At, part func() (at, n int64, err error)) (bool, error) {
	who, err := filesys.Identify(link.Dir, link.Name, unix.AT_SYMLINK_FOLLOW)
	i := slices.IndexFunc(j.volumes, func(v *volume) bool { return v.mount == who.Mount })
	if err != nil || i < 0 {
		return false, err
	}
	v, id := j.volumes[i], idOf(who)
	whole, some := v.keptOf(id)
	if whole || !some {
		return whole, nil
	}
	at, n, unknown := part() // without a lock: it may wait for other workers
	return unknown == nil && v.isKept(id, at, n), nil
}

// keptOf reports whether any bytes of an unlogged file may be changed, or those that isKept allows.
func (v *volume) keptOf(id fileID) (whole, some bool) {
	v.j.mu.RLock()
	defer v.j.mu.RUnlock()
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.unlogged[id] {
		return false, false
	}
	if v.e != nil && (v.e.parts[id] == nil || v.e.parts[id].size > 0) {
		return false, true
	}
	return v.isCurrent(), false
}

// isCurrent reports, without a request to a server, whether v.e is the newest epoch.
func (v *volume) isCurrent() bool {
	return v.lock != nil && !isRetired(v.lock, unix.AT_STATX_DONT_SYNC)
}

// spareLog remembers until the next epoch that the writes to an open file do not belong in the log of outside
// files: it is covered, or has no name.
func (v *volume) spareLog(fd int, id fileID, name string) {
	if !v.covers(name) && !isRemoved(fd, name) {
		return
	}
	v.j.mu.RLock()
	defer v.j.mu.RUnlock()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.setUnlogged(id)
}

// created spares the first write to a new file the search for its records.
func (e *epoch) created(fd int) {
	if f, err := look(fd, ""); e != nil && err == nil && f.st.Size == 0 && e.watches[f.id] != nil {
		e.know(f.id, 0)
		e.v.setUnlogged(f.id)
	}
}

func (v *volume) setUnlogged(id fileID) {
	if v.unlogged == nil || len(v.unlogged) >= 1<<16 {
		v.unlogged = map[fileID]bool{}
	}
	v.unlogged[id] = true
}
