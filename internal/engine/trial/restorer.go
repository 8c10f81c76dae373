package trial

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/engine/restart"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/nsinit"
	"github.com/lampause/lampause/internal/pid1"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
)

const initArg = "init"

// Main is the body of the processes that Run starts; args are those after Request.Command. The caller
// exits afterwards, which releases all that the trial holds. confine, unless nil, gives the thread that starts
// processes the restrictions that it has in the job's own init.
//
// Expected errors: why the trial could not be carried out.
func Main(ctx context.Context, args []string, confine func() error) error {
	if os.Getpid() != 1 {
		return errors.New("this command is internal: --preflight starts it")
	}
	if slices.Equal(args, []string{initArg}) {
		return serveInit(ctx, confine)
	}
	var o order
	if err := json.NewDecoder(os.Stdin).Decode(&o); err != nil {
		return fmt.Errorf("read the order: %w", err)
	}
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0) // if memory runs out, the job should survive
	img, err := image.OpenAt(".")
	if err != nil {
		return err
	}
	init, err := o.isolate(ctx, img.Manifest())
	if err != nil {
		return err
	}
	var v verdict
	switch err := o.restore(ctx, init, img); {
	case err == nil:
	case ctx.Err() != nil, errors.Is(err, kernel.ErrGone), errors.Is(err, pid1.ErrGone): // killed from outside
		return err
	default:
		v.Failure = err.Error()
	}
	return json.NewEncoder(os.Stdout).Encode(v)
}

func serveInit(ctx context.Context, confine func() error) error {
	runtime.LockOSThread() // until the process ends
	err := enterTree()
	if err == nil && confine != nil {
		err = confine()
	}
	if err != nil {
		return err
	}
	return nsinit.Serve(ctx)
}

// isolate completes the namespaces of the trial, starts init, and leaves the machine's file tree for good.
// It adapts m to the placeholders.
func (o *order) isolate(ctx context.Context, m *image.Manifest) (*pid1.Init, error) {
	if err := o.Network.create(); err != nil {
		return nil, fmt.Errorf("private network: %w", err)
	}
	files := newPlaceholders(m, o.Own)
	if err := mountTree(m); err != nil {
		return nil, fmt.Errorf("private file tree: %w", err)
	}
	// Init starts while our shared libraries can still be found.
	cmd := exec.CommandContext(ctx, "/proc/self/exe", append(slices.Clone(o.Command), initArg)...)
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, namespaces(o.Pod)
	init, err := pid1.Launch(ctx, pid1.Config{Cmd: cmd, Exited: func(int, unix.WaitStatus) {}, Gone: func() {}, KillLimit: timeLimit})
	if err != nil {
		return nil, err
	}
	if err := enterTree(); err != nil {
		return nil, err
	}
	if err := files.create(); err != nil {
		return nil, fmt.Errorf("placeholders of files: %w", err)
	}
	return init, nil
}

// restore rebuilds the processes, and kills them.
func (o *order) restore(ctx context.Context, init *pid1.Init, img *image.Reader) error {
	sys, log := kernel.New(nil), zerolog.Nop()
	streams := stream.NewTree(sys, log)
	if o.Pod != nil {
		streams = stream.New(sys, -1, log)
	}
	var pod restart.Pod
	err := pod.Connect(ctx, streams, img.Manifest(), img.Manifest().Incarnation+1)
	if err == nil {
		err = pod.Build(ctx, seeding{init}, img, migrate.Config{
			Sys: sys, Log: log, Sources: deadEnds{}, Files: job.FilesTruncate, Fatal: true, Verified: true,
		})
	}
	return errors.Join(err, pod.Close())
}

// seeding is an init as a restart.Init.
type seeding struct{ *pid1.Init }

// Start implements restart.Init.
func (s seeding) Start(ctx context.Context, spec pid1.Spec, files ...*os.File) (pid1.Process, error) {
	spec.Nearby = true
	return s.Init.Start(ctx, spec, files...)
}

// deadEnds replaces the standard streams, PMI and terminals by sockets that lead nowhere.
type deadEnds struct{}

// Descriptor implements migrate.Sources.
func (deadEnds) Descriptor(context.Context, int, *image.Description) (int, error) {
	return unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
}
