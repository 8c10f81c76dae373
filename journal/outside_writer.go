package journal

import (
	"fmt"
	"os"
	"path"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/scratchdir"
	"github.com/lampause/lampause/job"
)

// outsideRecorder appends the events of this process to the log of an epoch. It is safe for concurrent use.
type outsideRecorder struct {
	e         *diskEpoch
	appenders *appenders

	mu     sync.Mutex
	file   *os.File
	last   map[string]outsideOp // by path, for the events that need not be repeated
	copied int64                // see keepFormer
}

// newOutsideRecorder returns the writer of an epoch, which must stay open until the writer is closed. The first event
// creates the log.
func newOutsideRecorder(e *diskEpoch, a *appenders) *outsideRecorder {
	return &outsideRecorder{e: e, appenders: a}
}

// close closes the log.
func (r *outsideRecorder) close() { r.file.Close() }

// add logs a change with the present state of its file.
func (r *outsideRecorder) add(name string, c outsideChange) {
	kind := c.Op
	if c.Flags&unix.O_APPEND != 0 {
		kind = "append"
		r.appenders.meet(r.e.v, name)
	}
	before := r.lastOf(name)
	if !r.isNew(name, kind) && (kind == "append" || kind == opBlind || kind == opOpen) {
		return
	}
	full := examineOutside(name)
	full.Op, full.Flags, full.Blind, full.At, full.Scratch = c.Op, c.Flags, c.blind, c.at, c.scratch
	if c.Op == opMove {
		st, err := os.Lstat(name)
		full.IsDir = err == nil && st.IsDir()
	}
	if c.Op == opView || kind == opOpen {
		full.Sum = full.checksum()
	}
	if before == "" || before == "append" {
		r.keepFormer(&full)
	}
	if full.Dir != "" {
		r.write(full)
	}
}

// hold logs a descriptor or mapping through which the job can write at the epoch.
func (r *outsideRecorder) hold(name string, c outsideChange, class scratchdir.Class) {
	c.blind, c.scratch = true, class
	r.isNew(name, "") // each descriptor gets its event
	r.add(name, c)
}

// holdLate logs a descriptor of a file that is left to the engine, without examining the file.
func (r *outsideRecorder) holdLate(name string) {
	ev := examineOutside(path.Join(path.Dir(name), placePrefix))
	ev.Op, ev.Path = opLate, []byte(name)
	r.write(ev)
}

// addContained logs the first change to a file that has a path only inside a container.
func (r *outsideRecorder) addContained(name string) {
	if r.isNew("", opContained) {
		r.write(outsideEvent{Op: opContained, Note: job.Notef(job.NoteFile,
			"%s was changed in a container's writable overlay or image after the checkpoint, and is not rolled back: use --bind", name)})
	}
}

// markOutput remembers that the job writes by name to one of its output files, and reports whether that is new.
// The caller keeps the records of such files.
func (r *outsideRecorder) markOutput(name string) bool { return r.isNew(name, "log") }

// isNew reports whether an event differs from the last one of its path.
func (r *outsideRecorder) isNew(name string, op outsideOp) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil || len(r.last) >= mostCached {
		r.last = map[string]outsideOp{}
	}
	was := r.last[name]
	r.last[name] = op
	return was != op
}

func (r *outsideRecorder) lastOf(name string) outsideOp {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.last[name]
}

// write adds to the log of this machine. Only what other nodes can see has to outlive it.
func (r *outsideRecorder) write(ev outsideEvent) {
	e, v := r.e, r.e.v
	r.mu.Lock()
	defer r.mu.Unlock()
	err := v.withRoom(func() (err error) {
		if r.file == nil {
			if r.file, err = v.disk.create(v.place.fd, r.logName(), unix.O_APPEND); err != nil {
				return err
			}
		}
		if err = appendEvents(r.file, ev); err == nil && ev.Boot == "" {
			err = v.send(r.file)
		}
		return err
	})
	if err != nil {
		e.warn(handleID(ev.Path), fmt.Sprintf("%s is not rolled back: its change could not be recorded: %v", ev.Path, err))
	}
}

// logName names the log that this machine appends to. A file server would mix up the appends of several.
func (r *outsideRecorder) logName() string {
	if r.e.v.remote {
		return outsideLog(r.e.n) + "." + bootID()
	}
	return outsideLog(r.e.n)
}
