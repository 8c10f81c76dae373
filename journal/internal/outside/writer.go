package outside

import (
	"fmt"
	"os"
	"path"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Writer appends the events of this process to the log of an epoch. It is safe for concurrent use.
type Writer struct {
	e         *store.Epoch
	appenders *Appenders

	mu     sync.Mutex
	file   *os.File
	last   map[string]Op // by path, for the events that need not be repeated
	copied int64         // see keepFormer
}

// NewWriter returns the writer of an epoch, which must stay open until the writer is closed. The first event
// creates the log.
func NewWriter(e *store.Epoch, a *Appenders) *Writer {
	return &Writer{e: e, appenders: a}
}

// Close closes the log.
func (r *Writer) Close() { r.file.Close() }

// Add logs a change with the present state of its file.
func (r *Writer) Add(name string, c Change) {
	kind := c.Op
	if c.Flags&unix.O_APPEND != 0 {
		kind = "append"
		r.appenders.meet(r.e.Volume, name)
	}
	before := r.lastOf(name)
	if !r.isNew(name, kind) && (kind == "append" || kind == OpBlind || kind == OpOpen) {
		return
	}
	full := examine(name)
	full.Op, full.Flags, full.Blind, full.At, full.Scratch = c.Op, c.Flags, c.blind, c.at, c.scratch
	if c.Op == OpMove {
		st, err := os.Lstat(name)
		full.IsDir = err == nil && st.IsDir()
	}
	if c.Op == OpView || kind == OpOpen {
		full.Sum = full.checksum()
	}
	if before == "" || before == "append" {
		r.keepFormer(&full)
	}
	if full.Dir != "" {
		r.write(full)
	}
}

// Hold logs a descriptor or mapping through which the job can write at the epoch.
func (r *Writer) Hold(name string, c Change, class scratchdir.Class) {
	c.blind, c.scratch = true, class
	r.isNew(name, "") // each descriptor gets its event
	r.Add(name, c)
}

// HoldLate logs a descriptor of a file that is left to the engine, without examining the file.
func (r *Writer) HoldLate(name string) {
	ev := examine(path.Join(path.Dir(name), store.PlacePrefix))
	ev.Op, ev.Path = opLate, []byte(name)
	r.write(ev)
}

// AddContained logs the first change to a file that has a path only inside a container.
func (r *Writer) AddContained(name string) {
	if r.isNew("", opContained) {
		r.write(event{Op: opContained, Note: job.Notef(job.NoteFile,
			"%s was changed in a container's writable overlay or image after the checkpoint, and is not rolled back: use --bind", name)})
	}
}

// MarkOutput remembers that the job writes by name to one of its output files, and reports whether that is new.
// The caller keeps the records of such files.
func (r *Writer) MarkOutput(name string) bool { return r.isNew(name, "log") }

// isNew reports whether an event differs from the last one of its path.
func (r *Writer) isNew(name string, op Op) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil || len(r.last) >= store.MostCached {
		r.last = map[string]Op{}
	}
	was := r.last[name]
	r.last[name] = op
	return was != op
}

func (r *Writer) lastOf(name string) Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.last[name]
}

// write adds to the log of this machine. Only what other nodes can see has to outlive it.
func (r *Writer) write(ev event) {
	e, v := r.e, r.e.Volume
	r.mu.Lock()
	defer r.mu.Unlock()
	err := v.WithRoom(func() (err error) {
		if r.file == nil {
			if r.file, err = v.Disk.Create(v.Place.FD, r.logName(), unix.O_APPEND); err != nil {
				return err
			}
		}
		if err = appendEvents(r.file, ev); err == nil && ev.Boot == "" {
			err = v.Send(r.file)
		}
		return err
	})
	if err != nil {
		e.Warn(vfs.HandleID(ev.Path), fmt.Sprintf("%s is not rolled back: its change could not be recorded: %v", ev.Path, err))
	}
}

// logName names the log that this machine appends to. A file server would mix up the appends of several.
func (r *Writer) logName() string {
	if r.e.Volume.Remote {
		return commonLog(r.e.N) + "." + vfs.BootID()
	}
	return commonLog(r.e.N)
}
