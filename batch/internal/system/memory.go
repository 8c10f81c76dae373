package system

import (
	"context"
	"fmt"
	"os"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// poller is a System that may enforce its limit of memory by polling.
type poller interface {
	// PolledLimit returns that limit on this node. say gets a warning.
	PolledLimit(ctx context.Context, say func(string)) job.PolledLimit
}

// PolledLimit returns the job's limit of memory on this node, if s enforces it by polling.
func PolledLimit(ctx context.Context, s System, say func(string)) job.PolledLimit {
	if p, ok := s.(poller); ok {
		return p.PolledLimit(ctx, say)
	}
	return job.PolledLimit{}
}

// WarnOfAddressSpace tells the user if lam's own processes take much of a limit of virtual memory. The Go runtime
// reserves that space, and never uses it.
func WarnOfAddressSpace(l job.PolledLimit, say func(string)) {
	const processes = 2 // this one, and the init of the program's namespaces
	if own, err := procfs.TreeUsage(os.Getpid()); err == nil && l.Virtual > 0 && processes*own.Virtual > l.Virtual/10 {
		say(fmt.Sprintf("the job is limited to %s of virtual memory, and lam reserves at least %s of it: ask for that much more than the program needs",
			job.SizeText(l.Virtual), job.SizeText(processes*own.Virtual)))
	}
}
