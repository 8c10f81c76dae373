package journal

import (
	"crypto/rand"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/access"
)

// WatchCloses makes the journal record how the job leaves each file that it writes, so that a rollback
// can tell changes by others. Without it, a rollback sets aside all that it discards. writers lists the
// descriptors that this node's processes have open for writing. Call it before the first change.
func (j *Journal) WatchCloses(writers func() []Writer) {
	j.writers = writers
	for _, v := range j.volumes {
		v.writers = writers
	}
}

// newWatcher returns that of the current epoch. The caller holds v.switching.
func (v *volume) newWatcher(e *epoch) *access.Watcher {
	lock, flags := v.lock, unix.O_EXCL
	if v.store.remote {
		flags |= unix.O_DSYNC
	}
	cfg := access.Config{
		Tick: v.tick(), Shared: !v.store.alone, Failed: e.store.untrack, Written: v.logWritten, Closed: v.store.neighbours.appendedUpTo,
		Appends: func(f access.File, path string) { e.store.appending(f, path) },
		Stale:   func() bool { return isRetired(lock, unix.AT_STATX_FORCE_SYNC) },
		Create: func() (*os.File, error) {
			return v.store.disk.create(e.store.dir.fd, sessions+"/"+rand.Text(), flags)
		},
		Look: func(dir int, name string, closed bool) access.File {
			sync := unix.AT_STATX_DONT_SYNC
			if closed {
				sync = 0
			}
			f, _ := v.store.at(dir).stat(name, sync) // then it is of no kind
			return f.found()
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
func (v *volume) openFiles() map[string]string {
	open := map[string]string{}
	for _, w := range v.writers() {
		fd, err := unix.Open(w.File, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			continue // closed meanwhile
		}
		if id, mount, err := v.store.at(fd).identify(""); err == nil && v.store.reaches(mount) {
			open[string(id)] = w.File
		}
		_ = unix.Close(fd)
	}
	return open
}

// checkOldPart looks for others who rewrite a file of the epoch while nothing but its length is kept. appends says that
// the job is about to append to it.
func (e *epoch) checkOldPart(s *spot, appends bool) {
	id, now := s.file.id, s.file.stamp()
	a, err := e.store.attributes(id)
	onlyLength := func() bool { // asked after the look, as a change in place comes after its record
		hold, held, _ := e.store.table.Get(record(holdings, id)) // else it was not open
		return e.store.mustCopy(id) && !e.store.has(record(blocks, id)) && (!held || parseHolding(hold).appends)
	}
	unsampled := appends && a.size > 0 && (s.first || now == a.stamp())
	if err != nil || now.Size >= a.size && !unsampled || !onlyLength() {
		return
	}
	pinned, err := s.pin()
	if err != nil {
		return // the call finds another file
	}
	defer pinned.close()
	if sum := endsOf(in(pinned.fd, ""), a.size); sum != 0 {
		if unsampled && onlyLength() {
			e.watcher.Ends(string(id), a.size, sum)
		}
	} else if f, err := pinned.stat("", unix.AT_STATX_FORCE_SYNC); err == nil && f.id == id && f.stamp().Size < a.size && onlyLength() {
		e.store.markShared(id, s.path())
	}
}

// changingPermissions records that the job may change the mode, owner or extended attributes of a file whose
// name has been noted.
func (e *epoch) changingPermissions(s *spot) {
	if s.old {
		e.store.markChmod(s.file.id)
	}
}
