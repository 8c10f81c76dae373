package journal

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Most writes are not announced, so the journal cannot record who wrote which byte. It records when the
// job can write to a file, and how the job left it. What changes at other times is somebody else's.

// tracked is a file whose presence says that the records in accesses are complete. Removing it needs no
// disk space.
const tracked = "tracked"

// accessState is what is known of the job's write access to a regular file since the epoch.
type accessState string

const (
	accessNone    accessState = ""        // the job has not written it
	accessOpen    accessState = "open"    // one node has it open, and watches for the close
	accessSeveral accessState = "several" // as open, and other nodes have it open for appending since before the epoch
	accessUnknown accessState = "unknown" // the job may write at any time: several nodes had it open, or nobody watches
	accessClosed  accessState = "closed"  // the job has closed it
	accessOwn     accessState = "own"     // closed, and the job alone wrote all that is in it
)

// stamp tells versions of a file apart.
type stamp struct {
	Size  int64 `json:"size"`
	Mtime int64 `json:"mtime_ns"`
}

func (f file) stamp() stamp {
	return stamp{int64(f.st.Size), f.st.Mtime.Sec*int64(time.Second) + int64(f.st.Mtime.Nsec)}
}

func (a attributes) stamp() stamp { return stamp{a.size, a.mtime.Nano()} }

func (a attributes) with(s stamp) attributes {
	a.size, a.mtime = s.Size, unix.NsecToTimespec(s.Mtime)
	return a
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
	return look(dir, name)
}

// access is a record in accesses.
type access struct {
	state accessState
	stamp // at the close
}

func (a access) closed() bool { return a.state == accessClosed || a.state == accessOwn }

func (a access) String() string { return fmt.Sprintf("%s %d %d", a.state, a.Size, a.Mtime) }

func parseAccess(text string) (a access) {
	if _, err := fmt.Sscan(text, &a.state, &a.Size, &a.Mtime); err != nil {
		return access{state: accessUnknown}
	}
	return a
}

// readAccess reads the record of a file in the journal of an epoch, which is at dir/journal.
func (v *volume) readAccess(dir int, journal string, id fileID) access {
	if v.remote {
		_, _ = fresh(dir, journal+"/"+accesses) // another node may have replaced the record
	}
	text, err := readLink(dir, journal+"/"+record(accesses, id))
	if errors.Is(err, unix.ENOENT) {
		return access{}
	}
	return parseAccess(text)
}

func (e *epoch) access(id fileID) access { return e.v.readAccess(e.dir.fd, ".", id) }

func (e *epoch) setAccess(id fileID, a access) {
	write := e.rewrite
	if a.closed() { // it was open
		write = e.overwrite
	}
	if e.v.lockless.Load() || e.held || write(record(accesses, id), a.String()) != nil {
		e.untrack()
	}
}

func (e *epoch) tracks() bool { return e != nil && !e.untracked }

// untrack gives up telling writers apart in this epoch. A rollback then sets aside all that it discards.
func (e *epoch) untrack() {
	if e.tracks() {
		err := e.v.j.disk.unlink(e.dir.fd, tracked)
		e.untracked = err == nil || vanished(err)
	}
}

// markShared records that somebody else has written to a file that the job writes.
func (e *epoch) markShared(id fileID, path string) {
	if e.note(record(shared, id), shorten(path)) != nil {
		e.untrack()
	}
}

// shorten cuts a text to what a symbolic link holds on every file system.
func shorten(text string) string { return text[:min(len(text), 1000)] }

// verify looks for a change by others before the job changes a file whose name was noted.
func (e *epoch) verify(s *spot, was access) {
	if was.state != accessNone && !was.closed() {
		return
	}
	f, err := e.v.lookFresh(s.dir.fd, s.name)
	if err != nil || !f.is(unix.S_IFREG) {
		return
	}
	if was.state == accessNone {
		a, err := e.attributes(f.id)
		if err != nil && (f.st.Size == 0 || s.name == "") { // a new file without a record is not the job's
			return
		}
		was.stamp = a.stamp()
	}
	if e.v.differ(was.stamp, f.stamp()) {
		e.markShared(f.id, s.path())
	}
}

// opening records that this node is about to open a file for writing, and reports whether it is the only
// one that has it open. check asks for verify.
func (e *epoch) opening(s *spot, id fileID, check bool) (alone bool) {
	if !e.tracks() {
		return false
	}
	if e.watches[id] != nil {
		return true
	}
	was := e.access(id)
	if check {
		e.verify(s, was)
	}
	switch was.state {
	case accessUnknown:
	case accessOpen, accessSeveral:
		e.setAccess(id, access{state: accessUnknown})
	default:
		e.setAccess(id, access{state: accessOpen})
		return true
	}
	return false
}

// changing records a change of a file's length or time that the job makes without opening it.
func (e *epoch) changing(s *spot, f file) {
	if e != nil && e.watches[f.id] != nil {
		e.watches[f.id].idle = false
	} else {
		e.loseSight(s, f)
	}
}

// loseSight records that the job may write to a file from now on, unnoticed. s is nil for a file that was
// not covered until now.
func (e *epoch) loseSight(s *spot, f file) {
	if !e.tracks() || !f.is(unix.S_IFREG) {
		return
	}
	if was := e.access(f.id); was.state != accessUnknown {
		if s != nil {
			e.verify(s, was)
		}
		e.setAccess(f.id, access{state: accessUnknown})
	}
}

// unlinking records that the job is about to take a name from a file. done follows the call.
func (e *epoch) unlinking(s *spot) (done func()) {
	f, old := e.ofEpoch(s)
	if !e.tracks() || !f.is(unix.S_IFREG) {
		return func() {}
	}
	if old && (!f.last() || f.st.Size == 0) && e.note(record(unlinked, f.id), "-") != nil { // else it will be in files
		e.untrack()
	}
	return func() {
		if old || !f.last() {
			return
		}
		if now, _, err := identify(s.dir.fd, s.name); err == nil && now != f.id { // temporary files leave no records
			e.unwatch(f.id)
			_ = e.v.j.disk.unlink(e.dir.fd, record(accesses, f.id)) // a stale one does no harm
			_ = e.v.j.disk.unlink(e.dir.fd, record(shared, f.id))
		}
	}
}

// moving records that the job is about to give a file another name. done follows the call.
func (e *epoch) moving(from, to *spot) (done func()) {
	if from.v == nil || to.v == nil { // what the job does outside is not tracked
		for _, s := range []*spot{from, to} {
			f, _ := look(s.dir.fd, s.name) // else the call fails, too
			e.changingPermissions(f.id)
			if e.loseSight(nil, f); f.is(unix.S_IFDIR) {
				e.untrack()
			}
		}
	}
	return func() {
		f, err := look(to.dir.fd, to.name)
		if err != nil || to.v == nil || !f.is(unix.S_IFREG) {
			return
		}
		if to.v.logWritten(to.path()); e != nil && e.watches[f.id] != nil {
			e.watches[f.id].path = to.path()
		}
	}
}

// holding is a record in holdings: how the job had a file open for writing at the epoch.
type holding struct {
	appends bool // and does nothing else
	stamp
	ends uint32 // endsOf a file that is appended to
	path string // only of a file that is noted at its first write
}

func (h holding) String() string {
	return shorten(fmt.Sprintf("%t %d %d %d :%s", h.appends, h.Size, h.Mtime, h.ends, h.path))
}

func parseHolding(text string) (h holding) {
	text, h.path, _ = strings.Cut(text, ":")
	_, _ = fmt.Sscan(text, &h.appends, &h.Size, &h.Mtime, &h.ends) // what is missing counts as a change in place
	return h
}

// hold records a file that is open for writing at the epoch, and reports whether it need not be noted before
// its first write. A file that the job never writes thus stays unknown to a rollback.
func (e *epoch) hold(s *spot, w Writer) (deferred bool) {
	f, err := look(s.dir.fd, s.name)
	if e == nil || err != nil || !f.is(unix.S_IFREG) {
		return false
	}
	mapped := w.Update && w.Mapped != nil && w.Mapped()
	deferred = w.Announced && !mapped && !w.Leased && e.canDefer(s, f)
	h := holding{appends: w.Append, stamp: f.stamp()}
	if deferred {
		h.path = s.path()
	} else {
		e.v.logWritten(s.path())
	}
	if rec := record(holdings, f.id); !h.appends || !e.has(rec) {
		if h.appends && !w.Leased && !e.v.remote { // there, other nodes' writes may still be arriving
			h.ends = endsOf(in(s.dir.fd, s.name), h.Size)
		}
		if e.rewrite(rec, h.String()) != nil {
			e.untrack()
		}
	}
	if w.Append {
		e.v.appending(f.id, s.path())
	}
	if mapped { // the last close comes when the mapping goes, and mappings are not counted
		e.loseSight(nil, f)
	} else if was := e.access(f.id).state; w.Append && e.watches[f.id] == nil && (was == accessOpen || was == accessSeveral) {
		e.setAccess(f.id, access{state: accessSeveral})
	} else if e.opening(s, f.id, false) {
		e.watchClose(s, f.id, opened{earlier: true, deferred: deferred, idle: w.Append, position: positionOf(w.File)})
	}
	return deferred
}

// canDefer reports whether a file is one of the epoch that nobody has noted, and remembers that: it may
// have lost its name by its first write.
func (e *epoch) canDefer(s *spot, f file) bool {
	if !e.tracks() || !f.is(unix.S_IFREG) || !f.last() || s.name == "" || len(e.v.deferred) >= 1<<16 {
		return false
	}
	if isNew, err := e.isFresh(s.dir); isNew || err != nil || e.has(nameRecord(s.dir.id, s.name)) || e.has(record(inodes, f.id)) {
		return false
	}
	if e.v.deferred == nil {
		e.v.deferred = map[fileID]bool{}
	}
	e.v.deferred[f.id] = true
	return true
}

// resetAccesses follows a playback: the job gets the descriptors of the epoch back, unnoticed.
func (e *epoch) resetAccesses() {
	ids, err := list(e.dir.fd, holdings)
	if err != nil {
		e.untrack()
	}
	for _, id := range ids {
		e.setAccess(fileID(id), access{state: accessUnknown})
	}
}
