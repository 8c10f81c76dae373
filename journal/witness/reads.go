package witness

import (
	"os"
	"path"
	"slices"
	"sync"

	"github.com/lampause/lampause/mpi/companion"
	"github.com/lampause/lampause/process/helper"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/files/syspath"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/call"
)

// changedInputs are the files that repeated work has read in another version than the lost work. Safe for concurrent use.
type changedInputs struct {
	mu    sync.Mutex
	paths []string
}

func (c *changedInputs) add(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.paths) < seenMax && !slices.Contains(c.paths, name) {
		c.paths = append(c.paths, name)
	}
}

func (c *changedInputs) list() (notes []job.Note) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range c.paths {
		notes = append(notes, job.Notef(job.NoteFile, "%s was changed or removed by somebody else after the job had read it, "+
			"and the work that was repeated has opened it again (if that is intended, pass --files-exempt)", name))
	}
	return notes
}

// noteRead has the journal record that the job reads a file.
func (w *Witness) noteRead(name string) error {
	changed, err := w.files.Reads.Note(name)
	if changed && !isOfLampause(name) {
		w.changed.add(path.Clean(name))
	}
	return err
}

// isOfLampause reports whether a file is one that an upgrade may replace under a job.
func isOfLampause(name string) bool {
	if slices.Contains(companion.All(), path.Base(name)) {
		return true
	}
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // only read
	return helper.IsProgram(f)
}

// noteOpen is noteRead for an open that can read what a file has now.
func (r *request) noteOpen() {
	if r.err != nil || r.op != call.Open {
		return
	}
	at := r.names[0]
	flags, err := r.openFlags()
	if err != nil || flags&(unix.O_WRONLY|unix.O_TRUNC|unread) != 0 || ofSystem(at.Name) {
		return
	}
	if r.w.revalidates && flags&changing == 0 {
		r.w.files.Reading(r.located(at))
	}
	if !r.w.relay.has(at.Name) {
		r.Report(r.w.noteRead(at.absolute(&r.Thread)))
	}
}

// absolute returns a name as a path of init. It is not cleaned, as it may lead through links.
func (at name) absolute(t *intercept.Thread) string {
	switch {
	case path.IsAbs(at.Name):
		return at.Name
	case at.via != "":
		return t.ReadLink(t.ProcDir(), at.via) + "/" + at.Name
	}
	return t.ReadLink(unix.AT_FDCWD, procfs.OwnFD(at.Dir)) + "/" + at.Name
}

// Executions returns a handler that records the programs that the processes execute. It takes no call, and relies on the
// rules of another.
func (w *Witness) Executions() intercept.Handler { return execHandler{w} }

type execHandler struct{ w *Witness }

func (execHandler) Rules() []intercept.Rule { return nil }

func (h execHandler) Handle(c *intercept.Call) bool {
	dir, arg := here, 0
	if c.NR == unix.SYS_EXECVEAT {
		dir, arg = 0, 1
	} else if c.NR != unix.SYS_EXECVE {
		return false
	}
	r := &request{Call: c, w: h.w, op: call.Open}
	if at := r.at(dir, arg); r.err == nil && !ofSystem(at.Name) {
		r.Report(h.w.noteRead(at.absolute(&r.Thread)))
	}
	return false
}

// NoteExecuted returns an editor that also records the programs, for a layer that does not intercept execve(2).
func (w *Witness) NoteExecuted(next intercept.Editor) intercept.Editor { return execEditor{next, w} }

type execEditor struct {
	intercept.Editor
	w *Witness
}

func (e execEditor) Keeps(p intercept.Program) bool { return !e.records(p) && e.Editor.Keeps(p) }

func (e execEditor) Edit(p intercept.Program) (argv, env []string) {
	if e.records(p) {
		if err := e.w.noteRead(p.Exe); err != nil {
			e.w.reportDoubt(err)
		}
	}
	return e.Editor.Edit(p)
}

func (e execEditor) records(p intercept.Program) bool {
	return e.w.files != nil && !e.w.Layer.AnnouncesExec() && path.IsAbs(p.Exe) && !syspath.OfSystem(p.Exe)
}
