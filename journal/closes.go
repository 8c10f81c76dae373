package journal

import (
	"encoding/binary"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A close is not announced, but inotify(7) reports the last one of each open file description, whoever
// on this machine had it. So counting tells when the job is done with a file, and that somebody else had
// it open for writing meanwhile. A lost event leaves the file open for the journal, which is safe.

// mostWatches bounds what a volume takes of the user's inotify watches.
const mostWatches = 512

// closeEvents is the inotify instance of a volume. Guarded by volume.mu.
type closeEvents struct {
	fd      int
	stop    int                 // an eventfd that ends awaitCloses
	watches map[int]*closeWatch // by watch descriptor
	buf     []byte
}

// closeWatch counts the opens and closes of a file that the job has open for writing.
type closeWatch struct {
	wd       int
	path     string
	open     int  // the job's open file descriptions, less all closes of writers
	expected int  // opens by the job whose events have not been read
	others   int  // other opens, less the closes of readers
	surplus  bool // there were more closes than opens by the job
	opened        // own and idle hold for all of them
}

// opened describes a descriptor that the job has got.
type opened struct {
	earlier  bool // before the epoch
	own      bool // it began with an empty file, and does not append, as it would beside other writers
	deferred bool // the file is noted at its first write

	idle     bool // it appends, and the job has changed the file since the epoch only if it has left its position
	position int64
}

// WatchCloses makes the journal record how the job leaves each file that it writes, so that a rollback
// can tell changes by others. Without it, a rollback sets aside all that it discards. writers lists the
// descriptors that this node's processes have open for writing. Call it before the first change.
func (j *Journal) WatchCloses(writers func() []Writer) { j.writers = writers }

// watchClose counts one more open file description of the job.
func (e *epoch) watchClose(s *spot, id fileID, o opened) {
	w := e.watches[id]
	if w != nil {
		w.own, w.idle = o.own && (w.own || w.open == 0), false
		if w.open++; !o.earlier {
			w.expected++
			e.readEvents() // at once: the kernel would merge another open with this one
		}
		return
	}
	c := e.v.closeEvents()
	if c == nil || len(c.watches) >= mostWatches {
		return
	}
	wd, err := unix.InotifyAddWatch(c.fd, in(s.dir.fd, s.name), unix.IN_OPEN|unix.IN_CLOSE)
	if err != nil {
		return
	}
	w = &closeWatch{wd: wd, path: s.path(), open: 1, opened: o}
	e.watches[id], c.watches[wd] = w, w
}

func (e *epoch) unwatch(id fileID) {
	if w := e.watches[id]; w != nil {
		_, _ = unix.InotifyRmWatch(e.v.closes.fd, uint32(w.wd)) // gone with its file, maybe
		delete(e.v.closes.watches, w.wd)
		delete(e.watches, id)
	}
}

func (e *epoch) unwatchAll() {
	for id := range e.watches {
		e.unwatch(id)
	}
}

// closeEvents returns the instance, which starts at its first use; nil when there is none.
func (v *volume) closeEvents() *closeEvents {
	if v.closes != nil || v.j.writers == nil {
		return v.closes
	}
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return nil
	}
	stop, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		_ = unix.Close(fd)
		return nil
	}
	c := &closeEvents{fd: fd, stop: stop, watches: map[int]*closeWatch{}, buf: make([]byte, 4096)}
	v.closes = c
	v.j.closing.Go(func() { v.awaitCloses(c) })
	return c
}

// awaitCloses records closes as they happen, until c is ended. It rests between rounds, so that a
// program that opens one file again and again costs few records. The runtime's poller would wake
// a thread for each event meanwhile.
func (v *volume) awaitCloses(c *closeEvents) {
	for {
		ready := []unix.PollFd{{Fd: int32(c.fd), Events: unix.POLLIN}, {Fd: int32(c.stop), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, -1); err == nil && ready[1].Revents != 0 {
			_, _ = unix.Close(c.fd), unix.Close(c.stop)
			return
		}
		v.j.mu.RLock()
		v.recordCloses()
		v.j.mu.RUnlock()
		time.Sleep(5 * time.Millisecond)
	}
}

// end makes awaitCloses close the instance and return.
func (c *closeEvents) end() {
	_, _ = unix.Write(c.stop, binary.NativeEndian.AppendUint64(nil, 1)) // the counter is far from full
}

// read counts the queued events, and reports whether none was lost.
func (c *closeEvents) read() (complete bool) {
	for complete = true; ; {
		n, err := unix.Read(c.fd, c.buf)
		if err != nil {
			return complete
		}
		for b := c.buf[:n]; len(b) >= unix.SizeofInotifyEvent; b = b[unix.SizeofInotifyEvent+binary.NativeEndian.Uint32(b[12:]):] {
			w, mask := c.watches[int(int32(binary.NativeEndian.Uint32(b)))], binary.NativeEndian.Uint32(b[4:])
			if complete = complete && mask&unix.IN_Q_OVERFLOW == 0; w != nil {
				w.count(mask)
			}
		}
	}
}

func (w *closeWatch) count(mask uint32) {
	switch {
	case mask&unix.IN_OPEN != 0 && w.expected > 0:
		w.expected--
	case mask&unix.IN_OPEN != 0:
		w.others++
	case mask&unix.IN_CLOSE_NOWRITE != 0:
		w.others = max(0, w.others-1)
	case mask&unix.IN_CLOSE_WRITE != 0:
		w.surplus = w.surplus || w.open == 0
		w.open = max(0, w.open-1)
	}
}

func (e *epoch) readEvents() {
	if e != nil && len(e.watches) > 0 && !e.v.closes.read() {
		e.unwatchAll()
	}
}

// recordCloses records the files that the job has closed. The caller holds Journal.mu.
func (v *volume) recordCloses() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closes == nil {
		return
	}
	complete, e := v.closes.read(), v.e
	if e == nil || complete && len(e.closedFiles()) == 0 {
		return
	}
	defer func() { _ = lockFile(e.lock, unix.F_UNLCK) }()
	if !complete || e.held || v.j.acquire(e.lock, v.j.patience/10) != nil || v.retired(e.lock) {
		e.unwatchAll()
		return
	}
	for ids := e.closedFiles(); len(ids) > 0; ids = e.closedFiles() {
		open := sync.OnceValue(v.openFiles)
		for _, id := range ids {
			e.recordClose(id, open)
		}
	}
}

func (e *epoch) closedFiles() (ids []fileID) {
	for id, w := range e.watches {
		if w.open == 0 || w.surplus {
			ids = append(ids, id)
		}
	}
	return ids
}

// recordClose records a file that writers have closed as often as the job opened it.
func (e *epoch) recordClose(id fileID, open func() map[fileID]string) {
	w := e.watches[id]
	if w == nil {
		return
	}
	f, err := e.v.lookFresh(unix.AT_FDCWD, w.path)
	e.readEvents() // up to the look
	if state := e.access(id).state; e.watches[id] == nil || state != accessOpen {
		if state == accessSeveral && w.others > 0 && open()[id] != "" {
			e.markShared(id, w.path)
		}
		e.unwatch(id)
		return
	}
	// A writer that had the file open before the watch began may be a rank that a recovery has replaced.
	if e.v.j.last != nil && w.others == 0 && (w.surplus || w.earlier && open()[id] != "") {
		e.unwatch(id)
		e.setAccess(id, access{state: accessUnknown})
		return
	}
	stillOpen := w.others > 0 && open()[id] != ""
	if stillOpen && err == nil && f.id == id && e.acceptAppended(w, f, open()[id]) {
		w.open, w.surplus = 1, false
		return
	}
	e.unwatch(id)
	unwritten := w.deferred && !e.has(record(inodes, id))
	switch {
	case w.surplus || stillOpen:
		if !unwritten {
			e.markShared(id, w.path)
		}
	case unwritten:
		_ = e.v.j.disk.unlink(e.dir.fd, record(accesses, id)) // else it counts as open
	case err != nil || f.id != id: // it has moved
	case w.own && w.others == 0:
		e.setAccess(id, access{accessOwn, f.stamp()})
	default:
		e.setAccess(id, access{accessClosed, f.stamp()})
		e.v.appendedUpTo(id, f.stamp().Size)
	}
}

// openFiles returns a descriptor of each file that this node's processes have open for writing on the volume.
func (v *volume) openFiles() map[fileID]string {
	open := map[fileID]string{}
	for _, w := range v.j.writers() {
		fd, err := unix.Open(w.File, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			continue // closed meanwhile
		}
		if id, mount, err := identify(fd, ""); err == nil && mount == v.mount {
			open[id] = w.File
		}
		_ = unix.Close(fd)
	}
	return open
}
