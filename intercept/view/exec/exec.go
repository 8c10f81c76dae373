// Package exec overrules the MPI settings that a job has made, whenever one of its processes executes a program. No other
// place sees every launcher, whoever starts it. Package rankenv decides what changes.
package exec

import (
	"errors"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/mpi/rankenv"
)

// Handler takes the exec calls, and is also the layer's intercept.Editor. The zero value is ready.
type Handler struct {
	Link func() string // unless nil, it names the interface of a pod in the network of its host

	mu   sync.Mutex
	kept map[string]bool // keys of environments that need no correction, unless a launcher gets them
}

// mostKept bounds Handler.kept.
const mostKept = 16

// Rules implements intercept.Handler.
func (*Handler) Rules() []intercept.Rule {
	return []intercept.Rule{intercept.On(unix.SYS_EXECVE), intercept.On(unix.SYS_EXECVEAT)}
}

// Handle implements intercept.Handler.
func (h *Handler) Handle(call *intercept.Call) bool {
	c := intercept.Exec{Call: call, Dir: unix.AT_FDCWD}
	if c.NR == unix.SYS_EXECVEAT {
		c.Dir, c.Path = c.Int(0), 1
	} else if c.NR != unix.SYS_EXECVE {
		return false
	}
	if h.Link != nil {
		h.Link() // its first call waits, which the tracer must not do in Edit
	}
	if !c.ReachesEditor() && h.mayChange(c) {
		c.ContinueToEditor()
	} else {
		c.Continue()
	}
	return true
}

// mayChange reports whether Edit may change the program of a call. It returns false for a call that is sure to fail.
func (h *Handler) mayChange(c intercept.Exec) bool {
	name, err := c.ReadPath(c.Path)
	if err != nil {
		return false
	}
	var p intercept.Program
	if p.Exe, err = resolvePath(&c.Thread, c.Dir, name); errors.Is(err, unix.ENOENT) { // as in a search of PATH
		return false
	}
	if p.Argv, err = c.ReadStrings(c.Path + 1); err == nil {
		p.Env, err = c.ReadStrings(c.Path + 2)
	}
	if rankenv.Launches(name, nil) && !rankenv.Launches(p.Exe, p.Argv) {
		p.Argv = append(p.Argv, name) // the interpreter of a script gets its name
	}
	if err != nil || h.Keeps(p) {
		return false
	}
	argv, env := h.Edit(p)
	return argv != nil || env != nil
}

// resolvePath returns the path, without symbolic links, of the file that a thread finds under a name.
func resolvePath(t *intercept.Thread, dir int, name string) (_ string, err error) {
	var fd int
	if path.IsAbs(name) && !strings.HasPrefix(name, "/proc/") && !strings.HasPrefix(name, "/dev/") && !t.Contained() && !t.Chrooted() {
		fd, err = t.OpenPath(unix.AT_FDCWD, name, 0)
	} else {
		fd, err = t.Lookup(dir, name, true)
	}
	if err != nil {
		return name, err
	}
	return t.ReadLink(unix.AT_FDCWD, procfs.OwnFD(fd)), nil
}

// Keeps implements intercept.Editor.
func (h *Handler) Keeps(p intercept.Program) bool {
	if rankenv.Launches(p.Exe, p.Argv) {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.kept[keyOf(p.Env)]
}

// Edit implements intercept.Editor.
func (h *Handler) Edit(p intercept.Program) (argv, env []string) {
	if h.Link != nil {
		if env = rankenv.Relink(p.Env, h.Link); env != nil {
			p.Env = env
		}
	}
	argv = rankenv.OverruleOptions(p.Env, p.Exe, p.Argv)
	if overruled := rankenv.Overrule(p.Env, p.Exe, p.Argv); overruled != nil {
		env = overruled
	}
	if env == nil && !rankenv.Launches(p.Exe, p.Argv) {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.kept == nil || len(h.kept) >= mostKept {
			h.kept = map[string]bool{}
		}
		h.kept[keyOf(p.Env)] = true
	}
	return argv, env
}

// keyOf leaves out the variable _, in which shells name each command.
func keyOf(env []string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(env), func(v string) bool { return strings.HasPrefix(v, "_=") }), "\x00")
}
