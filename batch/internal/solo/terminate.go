package solo

import (
	"context"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

// Terminate ends a script and its subshells, outermost first, without another line or trap. They exit with code
// where they can be traced, and are killed elsewhere.
func Terminate(ctx context.Context, pids []int, code int) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	tracer := ptrace.NewTracer(kernel.New(nil))
	defer func() { _ = tracer.Close() }()
	for _, pid := range pids {
		f, err := tracer.Freeze(ctx, pid)
		if err != nil {
			_ = unix.Kill(pid, unix.SIGKILL) // it may have ended
			continue
		}
		_ = f.Inject(ctx, unix.SYS_EXIT_GROUP, uint64(code)) // fails, as the call does not return
		_ = f.Kill()
	}
}
