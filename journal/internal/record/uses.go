package record

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// recordUse records that the job works in a directory or locks a file. The rollback of another job then leaves the
// directory, or the file if it is empty, and a stopped job learns that its lock was taken.
func (p *preparation) recordUse() {
	n, err := p.in.Caller.Open(p.in.Name)
	if err == nil && n.Path != "" {
		if n.Dir, err = unix.Openat(n.Dir, n.Path, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err == nil {
			defer func() { _ = unix.Close(n.Dir) }() // O_PATH
		}
	}
	if err != nil {
		return // the program's call fails
	}
	j := p.j
	j.mu.RLock()
	defer j.mu.RUnlock()
	f, ok := LookInVolumes(j.Volumes, n.Dir)
	if ok && (p.in.Op == call.Enter || f.Stat.Size == 0) {
		j.uses.Mark(j.Stores[0], store.Needed, f.ID)
	}
	if ok && p.in.Op == call.Lock && p.in.Flags&unix.LOCK_EX != 0 {
		j.uses.Mark(j.Stores[0], store.Locked, f.ID)
	}
}

// LookInVolumes identifies an open file as the journal of its file system does, and reports whether there are journals.
func LookInVolumes(volumes []*Volume, fd int) (vfs.File, bool) {
	f, err := vfs.Dir{FD: fd}.Stat("", unix.AT_STATX_DONT_SYNC)
	for _, v := range volumes {
		if err == nil && v.Store.IDs != nil && v.Store.Reaches(f.Mount) {
			f, err = v.Store.At(fd).Stat("", unix.AT_STATX_DONT_SYNC)
		}
	}
	return f, err == nil && f.ID != vfs.Nothing && len(volumes) > 0
}
