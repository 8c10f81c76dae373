package nsinit

import (
	"context"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/pid1"
	"github.com/lampause/lampause/journal/witness"
)

// Serve is the body of init: pid 1 of the namespaces that Start made, with the
// socket at descriptor 3. It returns when the caller is gone.
//
// Expected errors: when it is not run by Start; those of mounting /proc.
func Serve(ctx context.Context) error {
	var files witness.Witness
	if err := pid1.Serve(ctx, pid1.Socket, complete, files.Handle, files.Reap); err != nil {
		return fmt.Errorf("nsinit: %w", err)
	}
	return nil
}

// complete gives the namespaces their own /proc and leaves init's children one
// capability at most. Source: capabilities(7).
func complete() error {
	_ = kernel.HideUnsavable() // if this is refused, a checkpoint reports the rings that it finds
	// Programs must not inherit what our ancestors forgot to close.
	if err := kernel.CloseOnExecFrom(pid1.Socket); err != nil {
		return fmt.Errorf("close on exec: %w", err)
	}
	if err := kernel.FollowMounts(); err != nil {
		return err
	}
	if err := unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return fmt.Errorf("mount /proc: %w", err)
	}
	if err := bindFromEnv(); err != nil {
		return err
	}
	if err := kernel.HoldQueues(); err != nil {
		return err
	}
	if os.Geteuid() == 0 {
		return nil // real root: its programs keep their capabilities
	}
	if err := unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0); err != nil {
		return fmt.Errorf("clear ambient capabilities: %w", err)
	}
	return nil
}
