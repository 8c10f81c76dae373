package streams

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/host"
	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
)

// Pace of an appendWatch.
const (
	samplePause = 10 * time.Millisecond // between samples, while the file grows
	busySamples = 3                     // in a row that found it grown: the program writes faster than that
	busySlack   = 10 * samplePause      // how long after the last sample such a program may have written
	scanPause   = 2 * time.Second       // between searches for other processes with the same output
)

// appendRecord says who has written to a file that was opened with >>, during one run. It is stored in
// the step as "appended.FD", in this order and little endian. It is not synced: a missing or outdated
// record leaves the file alone.
type appendRecord struct {
	Inode    uint64
	Began    int64 // size when the run began
	Foreign  int64 // size at the last sign of another writer
	Size     int64
	Modified int64 // modification time at Size, in ns
	Busy     bool  // see busySamples
}

// ownsTail reports whether, by all evidence, the program alone has written a file from an offset on.
func (r appendRecord) ownsTail(path string, st *unix.Stat_t, from int64) bool {
	since := time.Duration(st.Mtim.Nano() - r.Modified)
	switch {
	case st.Ino != r.Inode || r.Foreign > from:
		return false
	case st.Size <= r.Size:
		return since <= 0
	}
	return r.Busy && 0 <= since && since <= busySlack || onlyMessages(path, r.Size, st.Size)
}

// ResumeAppended cuts what the last run wrote after a mark off the files that were opened with >>, unless
// there is evidence of another writer, and watches them during this run. With keep nothing is cut.
// streams.doubled reports what stays.
func (t *Streams) ResumeAppended(m *ledger.Mark, keep bool) []job.Note {
	t.step.Notes = nil
	for _, f := range t.files {
		if f.owner != others || !filesys.KindOf(int(f.Fd())).Local() { // writers on other nodes leave no evidence
			continue
		}
		record := filepath.Join(t.step.Dir, fmt.Sprintf("appended.%d", f.number))
		if at, known := m.Outputs[f.path]; known && !keep {
			t.cutAppended(f, record, at)
		}
		if w, err := newAppendWatch(f, t.own[2], record, t.Config.Caller); err == nil { // else the next run cuts nothing
			t.unwatch = append(t.unwatch, w.start())
		}
	}
	return t.step.Notes
}

// cutAppended sets the bytes aside, as samples can miss another writer.
func (t *Streams) cutAppended(f file, record string, to int64) {
	var r appendRecord
	var st unix.Stat_t
	data, _ := os.ReadFile(record) // then decoding fails
	if _, err := binary.Decode(data, binary.LittleEndian, &r); err != nil || othersPrintTo(f.path, t.Config.Caller) || unix.Fstat(int(f.Fd()), &st) != nil {
		return
	}
	to = max(to, r.Began)
	if st.Size > to && r.ownsTail(f.path, &st, to) && !onlyMessages(f.path, to, st.Size) {
		t.step.truncate(f.path, st.Size, to, aside.Unknown)
	}
}

// appendWatch keeps an appendRecord up to date. The program shares our file offset, which is the end of
// its last write: bytes beyond it are from another writer. So may be those before a close of the file
// by somebody else, or while it is the output of an unrelated process.
type appendWatch struct {
	appendRecord
	file    file
	outputs []*os.File // through which the program writes to it
	caller  int
	events  *os.File // inotify
	record  *os.File
	grown   int // samples in a row
	shared  bool
	scanned time.Time
}

func newAppendWatch(f file, stderr *os.File, record string, caller int) (*appendWatch, error) {
	w := &appendWatch{file: f, outputs: []*os.File{f.File}, caller: caller}
	if host.Target(os.Getpid(), int(stderr.Fd())) == f.path {
		w.outputs = append(w.outputs, stderr)
	}
	if again, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND, 0); err == nil {
		_ = again.Close() // tells the watches of other programs, which may share our offset
	}
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return nil, err
	}
	w.events = os.NewFile(uintptr(fd), "inotify") //nolint:gosec // a descriptor
	if _, err = unix.InotifyAddWatch(fd, f.path, unix.IN_MODIFY|unix.IN_CLOSE_WRITE); err == nil {
		w.Began, err = f.end()
	}
	if err == nil {
		w.record, err = os.OpenFile(record, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	}
	if err != nil {
		return nil, errors.Join(err, w.events.Close())
	}
	w.Size, w.shared, w.scanned = w.Began, othersPrintTo(f.path, caller), time.Now()
	return w, nil
}

// start samples the file whenever it changes, until stop is called.
func (w *appendWatch) start() (stop func()) {
	var done sync.WaitGroup
	stopped := make(chan struct{})
	done.Go(func() {
		for last := false; ; {
			closed, err := w.closes(w.grown == 0 && !last)
			if err != nil || w.sample(closed, last) != nil {
				_ = w.record.Truncate(0) // else it is outdated
				return
			}
			if last {
				return
			}
			if w.grown > 0 || closed {
				time.Sleep(samplePause)
			}
			last = last || wait.Closed(stopped)
		}
	})
	return sync.OnceFunc(func() {
		close(stopped)
		_ = w.events.SetReadDeadline(time.Now()) // inotify can be polled
		done.Wait()
		_ = errors.Join(w.events.Close(), w.record.Close()) // see appendRecord
	})
}

// closes reads the events, and reports whether somebody may have closed the file after writing. With
// wait it blocks until there is an event or the watch is stopped.
func (w *appendWatch) closes(wait bool) (closed bool, err error) {
	raw, err := w.events.SyscallConn()
	if err != nil {
		return false, err
	}
	read := func(fd uintptr) (got bool) {
		var event [unix.SizeofInotifyEvent]byte // those of a file have no name
		for i := 0; i < 2 || closed; i++ {      // consecutive writes are one event
			if n, _ := unix.Read(int(fd), event[:]); n <= 0 {
				break
			}
			got, closed = true, closed || binary.NativeEndian.Uint32(event[4:]) != unix.IN_MODIFY
		}
		return got
	}
	if !wait || raw.Read(read) != nil {
		err = raw.Control(func(fd uintptr) { read(fd) })
	}
	return closed, err
}

// sample records the state of the file. With last the program writes no more.
func (w *appendWatch) sample(closed, last bool) error {
	var st unix.Stat_t
	if err := unix.Stat(w.file.path, &st); err != nil {
		return err
	}
	if st.Size < w.Size || w.Inode != 0 && w.Inode != st.Ino {
		return fmt.Errorf("%s was truncated or replaced", w.file.path)
	}
	own := int64(0)
	for _, f := range w.outputs {
		at, err := f.Seek(0, io.SeekCurrent)
		if err != nil {
			return err
		}
		own = max(own, at)
	}
	if closed || w.shared || st.Size > own {
		w.Foreign = st.Size
	}
	if w.grown++; st.Size == w.Size || last {
		w.grown = 0
	}
	w.Inode, w.Size, w.Modified, w.Busy = st.Ino, st.Size, st.Mtim.Nano(), w.grown >= busySamples
	if err := w.save(); err != nil || time.Since(w.scanned) < scanPause && (!closed || w.shared) {
		return err
	}
	if w.shared, w.scanned = othersPrintTo(w.file.path, w.caller), time.Now(); w.shared {
		w.Foreign = w.Size
	}
	return w.save()
}

func (w *appendWatch) save() error {
	return binary.Write(io.NewOffsetWriter(w.record, 0), binary.LittleEndian, w.appendRecord)
}

// othersPrintTo reports whether path is the standard output or error of a process that is neither an
// ancestor nor a descendant of this one, or of caller.
func othersPrintTo(path string, caller int) bool {
	ours := append(host.Lineage(os.Getpid()), host.Lineage(caller)...)
	return slices.ContainsFunc(host.Numbered("/proc"), func(pid int) bool {
		prints := func() bool { return host.Target(pid, 1) == path || host.Target(pid, 2) == path }
		if slices.Contains(ours, pid) || !prints() {
			return false
		}
		above := host.Lineage(pid)
		return !slices.Contains(above, os.Getpid()) && !slices.Contains(above, caller) && prints() // it may have ended
	})
}
