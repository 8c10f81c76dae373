package journal

import (
	"crypto/rand"
	"fmt"
	"hash/crc32"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/access"
)

// Marks in the journal of an epoch.
const (
	// watched says that the logs in sessions and the records in chmods are complete. Removing it needs no disk space.
	watched = "watched"
	// tracked says the same in format 1, of the records in accesses.
	tracked = "tracked"
	// resumed says that a playback has given the job the descriptors in holdings back, unnoticed.
	resumed = "resumed"
)

// stamp tells versions of a file apart.
type stamp = access.Stamp

func (a attributes) stamp() stamp { return stamp{Size: a.size, Mtime: a.mtime.Nano()} }

func (a attributes) with(s stamp) attributes {
	a.size, a.mtime, a.ctime = s.Size, unix.NsecToTimespec(s.Mtime), 0
	return a
}

// found is a regular file as package access takes it.
func (f file) found() access.File {
	if !f.is(unix.S_IFREG) {
		return access.File{}
	}
	return access.File{ID: string(f.id), Stamp: f.stamp()}
}

// differ reports whether two stamps prove a change. A file server may correct a time after the close.
func (v *volume) differ(a, b stamp) bool {
	return a != b && (!v.remote || a.Size != b.Size || time.Duration(a.Mtime-b.Mtime).Abs() > 2*time.Second)
}

// lookFresh is look with the file server's attributes.
func (v *volume) lookFresh(dir int, name string) (file, error) {
	if v.remote {
		askAgain(dir, name)
		_, _ = fresh(dir, name) // look reports the error
	}
	return v.at(dir).look(name)
}

// WatchCloses makes the journal record how the job leaves each file that it writes, so that a rollback
// can tell changes by others. Without it, a rollback sets aside all that it discards. writers lists the
// descriptors that this node's processes have open for writing. Call it before the first change.
func (j *Journal) WatchCloses(writers func() []Writer) { j.writers = writers }

// newWatcher returns that of the current epoch. The caller holds v.switching.
func (v *volume) newWatcher(e *epoch) *access.Watcher {
	lock, flags := v.lock, unix.O_EXCL
	if v.remote {
		flags |= unix.O_DSYNC
	}
	cfg := access.Config{
		Tick: v.tick(), Shared: !v.alone, Failed: e.untrack, Written: v.logWritten, Closed: v.neighbours.appendedUpTo,
		Appends: func(f access.File, path string) { e.appending(f, path) },
		Stale:   func() bool { return isRetired(lock, unix.AT_STATX_FORCE_SYNC) },
		Create: func() (*os.File, error) {
			return v.j.disk.create(e.dir.fd, sessions+"/"+rand.Text(), flags)
		},
		Look: func(dir int, name string, closed bool) access.File {
			sync := unix.AT_STATX_DONT_SYNC
			if closed {
				sync = 0
			}
			f, _ := v.at(dir).stat(name, sync) // then it is of no kind
			return f.found()
		},
	}
	if v.j.writers != nil {
		if cfg.Writers = v.openFiles; v.events == nil {
			v.events = access.NewEvents()
		}
	}
	return access.New(cfg, v.events)
}

// openFiles returns a descriptor of each file that this node's processes have open for writing on the volume.
func (v *volume) openFiles() map[string]string {
	open := map[string]string{}
	for _, w := range v.j.writers() {
		fd, err := unix.Open(w.File, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			continue // closed meanwhile
		}
		if id, mount, err := v.at(fd).identify(""); err == nil && reaches(mount, v) {
			open[string(id)] = w.File
		}
		_ = unix.Close(fd)
	}
	return open
}

// readSessions reads the logs in the journal of an epoch.
func readSessions(dir int, journal string) (*access.Evidence, error) {
	all, err := list(dir, path.Join(journal, sessions))
	logs := make([][]byte, len(all))
	for i, name := range all {
		if err == nil {
			logs[i], err = os.ReadFile(in(dir, path.Join(journal, sessions, name)))
		}
	}
	return access.Merge(logs), err
}

// parseAccess reads a record in accesses.
func parseAccess(text string) (a access.Verdict) {
	if _, err := fmt.Sscan(text, &a.State, &a.Left.Size, &a.Left.Mtime); err != nil || a.State == "several" { // nobody saw all closes
		return access.Verdict{State: access.Unknown}
	}
	return a
}

// untrack gives up telling writers apart in this epoch. A rollback then sets aside all that it discards.
func (e *epoch) untrack() {
	if !e.untracked.Load() {
		err := e.table.Remove(watched)
		e.untracked.Store(err == nil)
	}
}

// markShared records that somebody else has written to a file that the job writes.
func (e *epoch) markShared(id fileID, path string) {
	if e.note(record(shared, id), shorten(path)) != nil {
		e.untrack()
	}
}

// checkOldPart looks for others who rewrite a file of the epoch while nothing but its length is kept. appends says that
// the job is about to append to it.
func (e *epoch) checkOldPart(s *spot, appends bool) {
	id, now := s.file.id, s.file.stamp()
	a, err := e.attributes(id)
	onlyLength := func() bool { // asked after the look, as a change in place comes after its record
		hold, held, _ := e.table.Get(record(holdings, id)) // else it was not open
		return e.mustCopy(id) && !e.has(record(blocks, id)) && (!held || parseHolding(hold).appends)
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
		e.markShared(id, s.path())
	}
}

// shorten cuts a text to what a symbolic link holds on every file system.
func shorten(text string) string { return text[:min(len(text), 1000)] }

// holding is a record in holdings: how the job had a file open for writing at the epoch.
type holding struct {
	appends bool // and does nothing else
	stamp
	ends uint32 // endsOf a file that is appended to
	path string // in format 1, of a file that is noted at its first write
}

func (h holding) String() string {
	return shorten(fmt.Sprintf("%t %d %d %d :%s", h.appends, h.Size, h.Mtime, h.ends, h.path))
}

func parseHolding(text string) (h holding) {
	text, h.path, _ = strings.Cut(text, ":")
	_, _ = fmt.Sscan(text, &h.appends, &h.Size, &h.Mtime, &h.ends) // what is missing counts as a change in place
	return h
}

// endsOf returns a checksum of both ends of the first size bytes of a file; 0 if they cannot be read.
func endsOf(name string, size int64) uint32 {
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return 0
	}
	defer f.Close()
	sum, b := uint32(0), make([]byte, min(size, sampleSize))
	for _, at := range []int64{0, size - int64(len(b))} {
		if _, err := f.ReadAt(b, at); err != nil {
			return 0
		}
		sum = crc32.Update(sum, crc32.IEEETable, b)
	}
	return sum
}

// restartEvidence follows a playback, after which the files are as at the epoch.
func (e *epoch) restartEvidence() error {
	d := e.v.j.disk
	if err := e.table.Remove(tracked); err != nil {
		return err
	}
	for _, sub := range []string{accesses, sessions} {
		if err := e.v.discard(e.dir.fd, sub); err != nil {
			return err
		}
		if err := d.mkdir(e.dir.fd, sub); err != nil {
			return err
		}
	}
	if e.note(resumed, "-") != nil || e.v.format == 1 || e.note(watched, "-") != nil {
		return e.table.Remove(watched)
	}
	return nil
}
