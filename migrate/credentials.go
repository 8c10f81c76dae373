package migrate

import (
	"context"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/ptrace"
)

// restoreFirstThread is Config.SharedCredentials. A thread that changes its rights gets credentials of its own, so the first
// thread does that before the others exist. These then get their ids as in a rollback, which takes longer.
func restoreFirstThread(ctx context.Context, f *ptrace.Frozen, want *image.Process) error {
	alone := *want
	alone.Threads = slices.DeleteFunc(slices.Clone(want.Threads), func(t image.Thread) bool { return t.TID != want.PID })
	alone.PTimers = nil // they may name other threads
	if len(alone.Threads) == 0 || len(want.Threads) == 1 || len(f.Threads) > 1 {
		return nil
	}
	if slices.ContainsFunc(want.Threads, func(t image.Thread) bool { return ptrace.RightsDiffer(alone.Threads[0].Rights, t.Rights) != "" }) {
		return nil // they had different ones
	}
	_, err := process.Restore(ctx, f, &alone) // the second call reports what still differs
	return err
}
