package streams

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Pace of a watch.
const (
	recordPause    = 10 * time.Millisecond // between records, while the file grows
	remotePause    = time.Second           // the same on a file server, where each record sends what was written
	streamingAfter = 3                     // records in a row that found it grown
	streamingSlack = 10 * recordPause      // how long after the last record such a program may have written
	scanPause      = time.Second / 2       // between searches for other processes that have the file open
)

// watch records the writers of a log that the program appends to directly: to intercept its writes would
// slow down all of them. The program has an open file of its own, whose offset the kernel leaves at the end of its
// last write. Bytes beyond that are another writer's. Those before it are the program's if nobody else had the
// file open for writing meanwhile, and otherwise unknown.
type watch struct {
	*log
	launcher []*os.File // through which lam and its callers write to it
	remote   bool       // writers on other nodes cause no events
	caller   int
	events   *os.File // inotify

	grown    int  // records in a row
	opened   bool // by somebody, since the last search
	unclosed int  // of those
	others   bool // somebody else may have it open for writing
	scanned  time.Time
}

func (t *Streams) newWatch(l *log) (*watch, error) {
	w := &watch{log: l, launcher: []*os.File{l.File}, caller: t.Config.Caller, remote: !filesys.KindOf(int(l.Fd())).Local()}
	if sameEnd(t.own[2], l.File) {
		w.launcher = append(w.launcher, t.own[2])
	}
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return nil, err
	}
	w.events = os.NewFile(uintptr(fd), "inotify")
	if _, err = unix.InotifyAddWatch(fd, procfs.OwnFD(int(l.Fd())), unix.IN_MODIFY|unix.IN_OPEN|unix.IN_CLOSE); err != nil {
		return nil, errors.Join(err, w.events.Close())
	}
	w.others = othersWriteTo(l.File, w.caller)
	return w, nil
}

// start records the file whenever it changes, until stop is called.
func (w *watch) start() (stop func()) {
	var done sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	pause := recordPause
	if w.remote {
		pause = remotePause
	}
	done.Go(func() {
		for last := false; !last; {
			events := w.readEvents(w.grown == 0)
			last = ctx.Err() != nil
			w.update(events)
			wait.Sleep(ctx, pause)
		}
	})
	return func() {
		cancel()
		_ = w.events.SetReadDeadline(time.Now()) // inotify can be polled
		done.Wait()
		w.events.Close()
	}
}

// readEvents returns the union of the pending events. With block it waits for one, or until the watch is stopped.
func (w *watch) readEvents(block bool) (mask uint32) {
	read := func(fd uintptr) bool {
		var buf [256 * unix.SizeofInotifyEvent]byte // those of a file have no name
		for n := len(buf); n == len(buf); {
			n, _ = unix.Read(int(fd), buf[:])
			for at := 0; at < n; at += unix.SizeofInotifyEvent {
				event := binary.NativeEndian.Uint32(buf[at+4:])
				if mask |= event; event&unix.IN_OPEN != 0 {
					w.unclosed++
				} else if event&unix.IN_CLOSE != 0 {
					w.unclosed = max(0, w.unclosed-1)
				}
			}
		}
		return mask != 0
	}
	if raw, err := w.events.SyscallConn(); err == nil && (!block || raw.Read(read) != nil) {
		_ = raw.Control(func(fd uintptr) { read(fd) }) // it is open
	}
	return mask
}

func offsetOf(f *os.File) int64 {
	at, _ := f.Seek(0, io.SeekCurrent) // it is a regular file
	return at
}

// update records what the file has gained.
func (w *watch) update(events uint32) {
	a := w.record
	a.mu.Lock()
	defer a.mu.Unlock()
	from, size := a.last().End, sizeOf(w.reader)
	own := offsetOf(w.own)
	if own > size { // it has just written more
		size = min(own, sizeOf(w.reader))
	}
	events |= w.readEvents(false)
	contended := w.contended(events)
	if w.grown++; size == from && sizeOf(w.reader) == size {
		w.grown = 0
	}
	then := writing
	if w.grown == 0 {
		then = silent
	} else if w.grown >= streamingAfter && !contended && !w.remote && own == size {
		then = streaming
	}
	switch {
	case !a.current():
		a.add(0, size, byUnknown, writing)
	case own > from && (contended || w.remote):
		a.add(from, min(own, size), byUnknown, then)
	default:
		a.add(from, max(from, min(own, size)), byProgram, then)
	}
	if from = a.last().End; from == size {
		return
	}
	by := byName
	if !contended && slices.ContainsFunc(w.launcher, func(f *os.File) bool { return offsetOf(f) >= size }) {
		by = byOutsider
	} else if events&unix.IN_CLOSE_WRITE == 0 { // a writer that no search can see
		w.others = true
	}
	a.add(from, size, by, then)
}

// contended reports whether somebody else may have written since the last record.
func (w *watch) contended(events uint32) bool {
	closed := events&(unix.IN_CLOSE_WRITE|unix.IN_Q_OVERFLOW) != 0
	before := w.others
	if w.opened = w.opened || events&unix.IN_OPEN != 0; (w.opened || closed) && time.Since(w.scanned) > scanPause {
		w.others, w.opened, w.unclosed, w.scanned = othersWriteTo(w.File, w.caller) || w.others && !closed, false, 0, time.Now()
	}
	return before || closed || w.others || w.unclosed > 0
}

// othersWriteTo reports whether the file of f is open for writing in a process that is neither an ancestor nor a
// descendant of this one, or of caller.
func othersWriteTo(f *os.File, caller int) bool {
	ancestors := append(host.Lineage(os.Getpid()), host.Lineage(caller)...)
	return anyWriter(f, func(pid int) bool {
		above := host.Lineage(pid)
		return slices.Contains(ancestors, pid) || slices.Contains(above, os.Getpid()) || slices.Contains(above, caller)
	})
}

// anyWriter reports whether some process has the file of f open for writing, with exceptions.
func anyWriter(f *os.File, except func(pid int) bool) bool {
	path := host.Target(os.Getpid(), int(f.Fd()))
	return slices.ContainsFunc(host.Numbered("/proc"), func(pid int) bool {
		fds := host.Numbered(procfs.Path(pid, "fd"))
		return len(fds) > 0 && !except(pid) && slices.ContainsFunc(fds, func(fd int) bool {
			return host.Target(pid, fd) == path && host.OpenFlags(pid, fd)&unix.O_ACCMODE != unix.O_RDONLY
		})
	})
}
