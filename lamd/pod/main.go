package pod

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/engine/trial"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/gate"
	"github.com/lampause/lampause/lamd/pod/launch"
)

// Main runs one of the internal commands `pod DIR`, `podinit`, `gate`, `unmapped` and `trial` with
// the program's arguments (without its name) and returns the exit code. A program
// that uses a Starter dispatches to it before it does anything else: `podinit`
// is pid 1 of a pod.
func Main(ctx context.Context, args []string, stderr io.Writer) int {
	log := zerolog.New(stderr).With().Timestamp().Int("pid", os.Getpid()).Logger()
	// Whatever was inherited by accident must not reach the ranks: it would be
	// part of every checkpoint.
	err := kernel.CloseOnExecFrom(3)
	if err == nil {
		err = dispatch(ctx, args, log)
	}
	if err == nil || errors.Is(err, context.Canceled) {
		return 0
	}
	_, _ = fmt.Fprintln(stderr, err) // nowhere else to report it
	return job.ExitInternal
}

func dispatch(ctx context.Context, args []string, log zerolog.Logger) error {
	switch {
	case len(args) == 1 && args[0] == "podinit":
		return launch.RunInit(ctx, log)
	case len(args) == 1 && args[0] == gate.Command:
		return gate.Main(ctx, log)
	case len(args) == 1 && args[0] == unmapped.Command:
		unmapped.Main()
		return nil
	case len(args) > 0 && args[0] == trial.Command:
		return trial.Main(ctx, args[1:])
	case len(args) == 2 && args[0] == "pod":
		return launchSupervisor(ctx, args[1])
	case len(args) == 5 && args[0] == "pod" && args[1] == insideArg:
		return inside(ctx, args[2:], log)
	}
	return fmt.Errorf("usage: pod DIR (internal command; lamd starts it)")
}

// inside is the second stage of `pod DIR`: the supervisor.
func inside(ctx context.Context, args []string, log zerolog.Logger) error {
	ready := os.NewFile(readyFD, "ready")
	uid, err := strconv.Atoi(args[0])
	if err != nil {
		return fmt.Errorf("uid: %w", err)
	}
	gid, err := strconv.Atoi(args[1])
	if err != nil {
		return fmt.Errorf("gid: %w", err)
	}
	err = runSupervisor(ctx, args[2], launch.Owner{UID: uid, GID: gid}, ready, log)
	if err != nil && !errors.Is(err, os.ErrClosed) {
		// If the launcher still waits, it passes the error on to lamd.
		_, _ = fmt.Fprintln(ready, err)
	}
	return err
}
