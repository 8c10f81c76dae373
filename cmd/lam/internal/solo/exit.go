package solo

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
)

// ForceExit makes a process of this user exit with code, without running any more of its own code.
//
// Expected errors: EPERM, where a process may trace only its descendants; the process is as before then.
func ForceExit(ctx context.Context, pid, code int) error {
	tracer := proc.NewTracer(kernel.New(nil))
	defer func() { _ = tracer.Close() }() // it has no tracee left
	frozen, err := tracer.Freeze(ctx, pid)
	if err != nil {
		return err
	}
	if err := frozen.Inject(ctx, unix.SYS_EXIT_GROUP, uint64(code)); !errors.Is(err, kernel.ErrGone) {
		return errors.Join(err, frozen.Thaw(ctx))
	}
	return nil
}
