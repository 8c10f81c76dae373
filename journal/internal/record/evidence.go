package record

import (
	"crypto/rand"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// WatchCloses makes the journal record how the job leaves each file that it writes, so that a rollback
// can tell changes by others. Without it, a rollback sets aside all that it discards. writers lists the
// descriptors that this node's processes have open for writing. Call it before the first change.
func (j *Recorder) WatchCloses(writers func() []Writer) {
	j.writers = writers
	for _, v := range j.Volumes {
		v.writers = writers
	}
}

// newWatcher returns that of the current epoch. The caller holds v.switching.
func (v *Volume) newWatcher(e *Epoch) *access.Watcher {
	lock, flags := v.lock, unix.O_EXCL
	if v.Store.Remote {
		flags |= unix.O_DSYNC
	}
	cfg := access.Config{
		Tick: v.tick(), Shared: !v.Store.Alone, Failed: e.Store.Untrack, Written: func(path string) { v.writeLog().Changed(path) }, Closed: v.Store.Neighbours.AppendedUpTo,
		Appends: func(f access.File, path string) { e.Store.Appending(f, path) },
		Stale:   func() bool { return store.IsRetired(lock, unix.AT_STATX_FORCE_SYNC) },
		Create: func() (*os.File, error) {
			return v.Store.Disk.Create(e.Store.Dir.FD, store.Sessions+"/"+rand.Text(), flags)
		},
		Look: func(dir int, name string, closed bool) access.File {
			sync := unix.AT_STATX_DONT_SYNC
			if closed {
				sync = 0
			}
			f, _ := v.Store.At(dir).Stat(name, sync) // then it is of no kind
			return f.Found()
		},
	}
	if v.writers != nil {
		if cfg.Writers = v.openFiles; v.events == nil {
			v.events = access.NewEvents()
		}
	}
	return access.New(cfg, v.events)
}

// openFiles returns a descriptor of each file that this node's processes have open for writing on the volume.
func (v *Volume) openFiles() map[string]string {
	open := map[string]string{}
	for _, w := range v.writers() {
		fd, err := unix.Open(w.File, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			continue // closed meanwhile
		}
		if id, mount, err := v.Store.At(fd).Identify(""); err == nil && v.Store.Reaches(mount) {
			open[string(id)] = w.File
		}
		_ = unix.Close(fd)
	}
	return open
}

// checkOldPart looks for others who rewrite a file of the epoch while nothing but its length is kept. appends says that
// the job is about to append to it.
func (e *Epoch) checkOldPart(s *spot, appends bool) {
	id, now := s.File.ID, s.File.Stamp()
	a, err := e.Store.Attributes(id)
	onlyLength := func() bool { // asked after the look, as a change in place comes after its record
		hold, held, _ := e.Store.Table.Get(store.Record(store.Holdings, id)) // else it was not open
		return e.Store.MustCopy(id) && !e.Store.Has(store.Record(store.Blocks, id)) && (!held || store.ParseHolding(hold).Appends)
	}
	unsampled := appends && a.Size > 0 && (s.first || now == a.Stamp())
	if err != nil || now.Size >= a.Size && !unsampled || !onlyLength() {
		return
	}
	pinned, err := s.Pin()
	if err != nil {
		return // the call finds another file
	}
	defer pinned.Close()
	if sum := store.EndsOf(vfs.PathIn(pinned.FD, ""), a.Size); sum != 0 {
		if unsampled && onlyLength() {
			e.Watcher.Ends(string(id), a.Size, sum)
		}
	} else if f, err := pinned.Stat("", unix.AT_STATX_FORCE_SYNC); err == nil && f.ID == id && f.Stamp().Size < a.Size && onlyLength() {
		e.Store.MarkShared(id, s.Path())
	}
}

// changingPermissions records that the job may change the mode, owner or extended attributes of a file whose
// name has been noted.
func (e *Epoch) changingPermissions(s *spot) {
	if s.old {
		e.Store.MarkChmod(s.File.ID)
	}
}
