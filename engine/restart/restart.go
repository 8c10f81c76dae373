// Package restart rebuilds the processes of a pod from its image, for a cluster and for a single program
// alike: connections, clocks, seeds, processes, and then their release or their end. The caller provides the
// namespaces, and rolls the files back first (package undo).
package restart

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/tasktime"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/process/identity"
	"github.com/lampause/lampause/process/socket"
	"github.com/lampause/lampause/process/socket/datagram"
)

// Init is the init of the namespaces in which processes are rebuilt.
type Init interface {
	Start(ctx context.Context, spec pid1.Spec, files ...*os.File) (pid1.Process, error)
	SetClocks(ctx context.Context, to pid1.Clocks) (note string, err error)
}

// mounter is an Init that provides migrate.Config.Tmpfs, as all of ours do.
type mounter interface {
	Tmpfs(ctx context.Context) (*os.File, error)
}

// maxSeeds bounds the ranks whose mappings and threads are rebuilt at the same time: one for each core, as far as
// that repays starting the seeds in turn. Memory is stored on all cores in any case.
func maxSeeds() int { return min(max(4, runtime.GOMAXPROCS(0)), 32) }

// Pod is a pod that is being rebuilt. Nothing runs and nothing is sent before Release. The zero value is
// empty; Close follows every use, also a failed one.
type Pod struct {
	Sockets   *socket.Restored  // nil before Connect
	Processes *migrate.Restored // nil before Build
	Seeds     []int             // pids of the seeds that Build started and killed; init reaps them
	Standby   *Standby          // may be set before Build, if it was brought to the image
}

// Connect recreates the connections of an image. It precedes Build, or is called as its Ahead.Connect.
func (p *Pod) Connect(ctx context.Context, streams *socket.Streams, m *image.Manifest, inc job.Incarnation) (err error) {
	p.Sockets, err = streams.Restore(ctx, socket.FromDescriptions(m.Descriptions), nil, uint64(inc))
	return err
}

// Build recreates the processes below init. It sets Seeds, Owner and Tmpfs of cfg; Sources is asked for what is
// not a connection of the image.
//
// Expected errors: those of migrate.Restore.
func (p *Pod) Build(ctx context.Context, init Init, img *image.Reader, cfg migrate.Config) (err error) {
	host, err := image.LocalHost()
	if err != nil {
		return err
	}
	m := img.Manifest()
	identity.Complete(m)
	var note string
	if s := p.Standby; s != nil && s.procs != nil && !s.procs.Spent() { // its clocks are set, and have reached those of m
		cfg.Standby, note = s.procs, s.note
	} else if note, err = init.SetClocks(ctx, pid1.Clocks{MonotonicNS: m.Clock.MonotonicNS, BoottimeNS: m.Clock.BoottimeNS}); err != nil {
		return err
	}
	seeds, pids, err := startSeeds(ctx, init, m)
	defer func() { err = errors.Join(err, endSeeds(seeds)) }()
	if p.Seeds = append(p.Seeds, pids...); err != nil {
		return err
	}
	cfg.Owner, cfg.Sources, cfg.Seeds = &host, sources{p, cfg.Sources}, p.Seeds
	if with, ok := init.(mounter); ok && kernel.Fsopen.Available() {
		cfg.Tmpfs = with.Tmpfs
	}
	if p.Processes, err = migrate.Restore(ctx, cfg, img); err != nil {
		return err
	}
	p.Processes.Notes = append(p.Processes.Notes, job.Notes(job.NoteState, note)...)
	return nil
}

// Notes lists what is not as it was at the checkpoint.
//
// Precondition: Connect has succeeded.
func (p *Pod) Notes() []job.Note {
	notes := job.Notes(job.NoteInfo, p.Sockets.Notes...)
	if p.Processes != nil {
		notes = append(notes, p.Processes.Notes...)
	}
	return notes
}

// TimesMS returns the durations of the parts of a successful Build, in milliseconds.
func (p *Pod) TimesMS() map[string]float64 {
	times := map[string]float64{}
	for name, d := range p.Processes.Times {
		times[name] = float64(d.Microseconds()) / 1000
	}
	return times
}

// Release resumes the connections, then the processes; stopped leaves those stopped, as by SIGSTOP.
func (p *Pod) Release(ctx context.Context, stopped bool) error {
	if err := p.Sockets.Release(ctx); err != nil {
		return err
	}
	if err := p.Sockets.Close(); err != nil || p.Processes == nil {
		return err
	}
	p.Processes.LeaveStopped = stopped
	return p.Processes.Release(ctx)
}

// Close kills the processes unless they were released: their namespace cannot end while we trace them. It may
// be called again.
func (p *Pod) Close() (err error) {
	if p.Processes != nil {
		err = p.Processes.Kill()
	}
	if p.Sockets != nil {
		err = errors.Join(err, p.Sockets.Close())
	}
	return err
}

// prepareInterception sees to it that the processes of m can be shown their old times, and the old identities of their
// files. The server of a container's image cannot get a filter later, so with one stat(2) is intercepted from the start.
func prepareInterception(ctx context.Context, init Init, m *image.Manifest) (err error) {
	shown := handlers.Tables{Times: tasktime.Table{}, PIDs: append(m.PIDs(), m.EndedPIDs...)}
	for _, c := range m.Containers {
		if slices.ContainsFunc(c.Mounts, func(m image.Mount) bool { return m.Server != nil }) {
			shown.Files = new(fileid.Table)
		}
	}
	if with, ok := init.(witness.Asker); ok {
		err = handlers.Client{Init: with}.Intercept(ctx, shown)
	}
	return err
}

// watchUDP tells init the descriptor numbers of the UDP sockets that have addresses. The outline of a move describes no socket.
func watchUDP(ctx context.Context, init Init, m *image.Manifest) (err error) {
	var numbers []int
	for i := range m.Processes {
		for _, fd := range m.Processes[i].FDs {
			if d := m.Description(fd.Desc); d != nil && d.UDP != nil && d.UDP.Local != "" && !slices.Contains(numbers, fd.Num) {
				numbers = append(numbers, fd.Num)
			}
		}
	}
	if with, ok := init.(witness.Asker); ok && len(numbers) > 0 {
		err = handlers.Client{Init: with}.WatchUDP(ctx, numbers)
	}
	return err
}

// startSeeds starts the seeds for the processes of m. The caller ends them, also after an error.
func startSeeds(ctx context.Context, init Init, m *image.Manifest) (seeds []pid1.Process, pids []int, _ error) {
	if err := errors.Join(watchUDP(ctx, init, m), prepareInterception(ctx, init, m)); err != nil {
		return nil, nil, err
	}
	ids, err := ReadPIDs(ctx, init)
	if err != nil {
		return nil, nil, err
	}
	first, err := chooseSeedPID(m, ids.Max)
	if err != nil {
		return nil, nil, err
	}
	for i := range min(len(m.Ranks), maxSeeds()) {
		s, err := startSeed(ctx, init, first+i)
		if err != nil {
			return seeds, pids, fmt.Errorf("seed: %w", err)
		}
		seeds, pids = append(seeds, s), append(pids, s.Outer)
	}
	return seeds, pids, nil
}

// startSeed starts a seed with the given pid.
func startSeed(ctx context.Context, init Init, pid int) (pid1.Process, error) {
	program, err := migrate.SeedFile()
	if err != nil {
		return pid1.Process{}, err
	}
	defer func() { _ = program.Close() }() // the seed has its copy
	return init.Start(ctx, pid1.Spec{PID: pid, Path: migrate.SeedPath, Argv: []string{"lam-seed"}, Dir: "/", Umask: -1, Seed: true}, program)
}

// endSeeds kills the seeds; the rebuilt processes are children of init.
func endSeeds(seeds []pid1.Process) error {
	var errs []error
	for _, s := range seeds {
		if err := unix.PidfdSendSignal(pid1.FD(s.Pidfd), unix.SIGKILL, nil, 0); !errors.Is(err, unix.ESRCH) {
			errs = append(errs, err)
		}
		errs = append(errs, s.Pidfd.Close())
	}
	return errors.Join(errs...)
}

// sources adds the connections of a pod to what its caller provides.
type sources struct {
	pod *Pod
	migrate.Sources
}

// Datagrams returns process.Descriptions.Datagrams.
func (s sources) Datagrams() *datagram.Relay { return s.pod.Sockets.Datagrams() }

// Socket returns a connection of the image.
func (s sources) Socket(cookie uint64) *fdstore.File { return s.pod.Sockets.File(cookie) }
