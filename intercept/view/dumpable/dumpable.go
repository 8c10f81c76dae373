// Package dumpable keeps processes from making themselves undumpable, if their user asks for that. Only root can
// checkpoint an undumpable process. Such a process usually guards a secret, which then goes into its images.
package dumpable

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/mpi/rankenv"
)

// Handler lets prctl(PR_SET_DUMPABLE, 0) succeed without effect, for callers that were started with the request in
// their environment.
type Handler struct{}

// Rules implements intercept.Handler.
func (Handler) Rules() []intercept.Rule {
	return []intercept.Rule{intercept.On(unix.SYS_PRCTL, intercept.Is(0, unix.PR_SET_DUMPABLE), intercept.Is(1, 0))}
}

// Handle implements intercept.Handler.
func (Handler) Handle(c *intercept.Call) bool {
	if c.NR != unix.SYS_PRCTL || c.Int(0) != unix.PR_SET_DUMPABLE {
		return false
	}
	var env []string
	err := c.Thread.AsInit(func() (err error) { env, err = procfs.Environ(c.Thread.ID); return err })
	if err == nil && c.Args[1] == 0 && rankenv.StoresUndumpable(env) {
		c.Return(0, 0) // has no effect, so it may be repeated
	} else {
		c.Continue()
	}
	return true
}
