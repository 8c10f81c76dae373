package trial

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/oom"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/process/socket"
)

const initArg = "init"

// Main is the body of the processes that Run starts; args are those after Request.Command. The caller
// exits afterwards, which releases all that the trial holds.
//
// Expected errors: why the trial could not be carried out.
func Main(ctx context.Context, args []string) error {
	if os.Getpid() != 1 {
		return errors.New("this command is internal: --preflight starts it")
	}
	if slices.Equal(args, []string{initArg}) {
		if err := enterTree(); err != nil {
			return err
		}
		return sandbox.Serve(ctx)
	}
	var o order
	if err := json.NewDecoder(os.Stdin).Decode(&o); err != nil {
		return fmt.Errorf("read the order: %w", err)
	}
	oom.MarkExpendable(procfs.Self)
	img, err := image.OpenAt(".")
	if err != nil {
		return err
	}
	forgetPlacement(img.Manifest())
	if o.Hosted.IsValid() {
		renameSockets(img.Manifest())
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

// isolate completes the namespaces of the trial, starts init, and leaves the machine's file tree for good.
// It adapts m to the placeholders.
func (o *order) isolate(ctx context.Context, m *image.Manifest) (*sandbox.Sandbox, error) {
	if err := o.Network.create(); err != nil {
		return nil, fmt.Errorf("private network: %w", err)
	}
	files := newPlaceholders(m, o.Own)
	if err := mountTree(m); err != nil {
		return nil, fmt.Errorf("private file tree: %w", err)
	}
	// Init starts while our shared libraries can still be found.
	cmd := sandbox.Command(ctx, "/proc/self/exe", append(slices.Clone(o.Command), initArg)...)
	cmd.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_SYS_CHROOT}
	init, err := sandbox.Launch(ctx, sandbox.Config{Spec: sandbox.Spec{Confine: o.Pod != nil}, Cmd: cmd, Owner: o.Pod})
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
func (o *order) restore(ctx context.Context, init *sandbox.Sandbox, img *image.Reader) error {
	sys, log := kernel.New(nil), zerolog.Nop()
	var pod restart.Pod
	var err error
	if m := img.Manifest(); o.Hosted.IsValid() {
		pod.Sockets, err = connectAlone(ctx, sys, m, o.Hosted)
	} else {
		err = pod.Connect(ctx, socket.NewTree(sys, log), m, m.Incarnation+1)
	}
	if err == nil {
		err = pod.Build(ctx, init, img, migrate.Config{
			Sys: sys, Log: log, Sources: deadEnds{}, Files: job.FilesTruncate, Fatal: true, Verified: true,
		})
	}
	return errors.Join(err, pod.Close())
}

// forgetPlacement keeps a restore from allocating pages of zeroes, which memoryNeeded does not count.
func forgetPlacement(m *image.Manifest) {
	for i := range m.Processes {
		m.Processes[i].Placement = nil
	}
	for i := range m.Objects {
		m.Objects[i].Placement, m.Objects[i].SharedPath = nil, ""
	}
}

// deadEnds replaces the standard streams, PMI and terminals by sockets that lead nowhere.
type deadEnds struct{}

// Descriptor implements migrate.Sources.
func (deadEnds) Descriptor(context.Context, int, *image.Description) (int, error) {
	return unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
}
