package witness

import (
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/internal/call"
)

// request is a file call that is being answered.
type request struct {
	*intercept.Call
	w     *Witness
	op    call.Op // of its call
	names []name
	err   error // why the call cannot be understood

	mount   int    // in a container: the mount of the call's first name
	mode    uint32 // of a file that an open creates
	mayFail bool   // for other reasons than its names
}

func (r *request) fail(err error) {
	if r.err == nil {
		r.err = err
	}
}

// text reads a string of the caller.
func (r *request) text(arg int) string {
	text, err := r.ReadPath(arg)
	r.fail(err)
	return text
}

// here stands for the working directory, where a call has no argument for the directory.
const here = -1

// name is one of a call. Its directory is opened only if that is needed.
type name struct {
	journal.At
	via string // the link in /proc/TID that stands for Dir; empty if that is open
}

// located returns a name with its directory.
func (r *request) located(n name) journal.At {
	if n.via != "" {
		n.Dir = r.behind(n.via)
	}
	return n.At
}

// at returns the name in an argument, relative to the directory in argument dir.
func (r *request) at(dir, arg int) name {
	text := ""
	if r.Args[arg] != 0 {
		text = r.text(arg)
	}
	if r.err != nil || text != "" {
		return r.place(dir, text)
	}
	// futimens(3), AT_EMPTY_PATH
	if r.mayFail = true; dir == here || len(r.names) > 0 || r.op != call.Permissions && r.op != call.Times && r.op != call.Link {
		r.fail(intercept.ErrInvalid)
	}
	return r.place(dir, "")
}

func (r *request) place(dir int, text string) name {
	n := name{At: journal.At{Dir: unix.AT_FDCWD, Name: r.own(text)}}
	switch {
	case r.err != nil || strings.HasPrefix(text, "/"):
	case dir == here || r.Int(dir) == unix.AT_FDCWD:
		n.via = "cwd"
	default:
		n.via = "fd/" + strconv.Itoa(r.Int(dir))
	}
	if r.err != nil || !r.Thread.Contained() {
		return n
	}
	if n = (name{At: r.located(n)}); r.err == nil && text != "" {
		n.At = r.translate(n.At)
	}
	return n
}

// own translates a name of the caller for init, whose /proc/self is another directory.
func (r *request) own(name string) string {
	if !ofSystem(name) {
		return name
	}
	for _, self := range [][2]string{{"/proc/self/", ""}, {"/proc/thread-self/", ""}, {"/dev/fd/", "fd/"}} {
		if rest, ok := strings.CutPrefix(name, self[0]); ok {
			return procfs.Path(r.Thread.ID, self[1]+rest)
		}
	}
	return name
}

func (r *request) behind(what string) int {
	fd, err := r.Thread.OpenLink(r.Thread.ID, what)
	if err != nil {
		r.fail(err)
	}
	return fd
}
