package engine

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/pid1"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
)

// order is a request to restore, with the callback that takes the supervisor's part of the image.
type order struct {
	podapi.PhaseRequest
	accept func(extra []byte) error
}

// rebuilding is a pod between load or restore and release.
type rebuilding struct {
	engine *Engine
	order  *order        // nil until it has arrived
	orders <-chan order  // delivers it in that case
	image  *image.Reader // handed over to pause at the end of build
	from   sources
	procs  *migrate.Restored
	seeds  []pid1.Process
	notes  []job.Note // beside those of procs
}

// connect waits for the order, and creates the resources that the processes get from outside the image.
func (b *rebuilding) connect(ctx context.Context) (err error) {
	if b.order == nil {
		select {
		case o := <-b.orders:
			b.order = &o
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := b.engine.images.InPlace(b.image); err != nil { // the daemon has checked it meanwhile
			return fmt.Errorf("%w: %w", migrate.ErrAhead, err)
		}
	}
	e, m := b.engine, b.image.Manifest()
	if err := b.order.accept(m.PMI); err != nil {
		return err
	}
	b.from = sources{ranks: e.cfg.Ranks(), manifest: m}
	b.from.move(e.cfg.Processes.Moved)
	b.from.socks, err = e.streams.Restore(ctx, stream.FromDescriptions(m.Descriptions), nil, uint64(b.order.Incarnation))
	return err
}

// build makes sockets and processes. Nothing runs and nothing is sent when it returns.
func (b *rebuilding) build(ctx context.Context, epoch job.Epoch) error {
	e := b.engine
	r, err := e.images.Open(epoch, e.cfg.Pod.Placement.Pod)
	if err != nil {
		return err
	}
	b.image = r
	anyRank := len(r.Manifest().Ranks) > 0 // else all had ended
	if b.order != nil || !anyRank {
		err = b.connect(ctx)
	}
	if err == nil && anyRank {
		err = b.buildProcesses(ctx, r)
	}
	if err != nil {
		return err
	}
	if err := e.setRanks(b.from.ranks); err != nil {
		return err
	}
	if err := e.pod.Adopt(ctx, r, b.from.socks.Record()); err != nil {
		return err
	}
	b.image = nil // owned by pause now
	return b.endSeeds()
}

// buildProcesses builds the processes of the image, from seeds, and notes the
// ranks' new numbers.
func (b *rebuilding) buildProcesses(ctx context.Context, r *image.Reader) error {
	e, m := b.engine, r.Manifest()
	host, err := image.LocalHost()
	if err != nil {
		return err
	}
	note, err := e.cfg.Processes.SetClocks(ctx, pid1.Clocks{MonotonicNS: m.Clock.MonotonicNS, BoottimeNS: m.Clock.BoottimeNS})
	if err != nil {
		return err
	}
	for i := range min(len(m.Ranks), maxSeeds) {
		s, err := e.startSeed(ctx, m.LastPID()+1+i)
		if err != nil {
			return fmt.Errorf("seed: %w", err)
		}
		b.seeds = append(b.seeds, s)
	}
	cfg := migrate.Config{
		Log: e.cfg.Log, Sources: &b.from,
		Verified: true, // by the daemon, before the order
		Fatal:    true, // as in New
		Files:    job.FilePolicy(e.cfg.Pod.Spec.Files), Undone: e.cfg.Undone, Permit: e.cfg.permit, Owner: &host, AwaitLocks: job.LocksOutlive,
	}
	if b.order == nil {
		cfg.Ahead = &migrate.Ahead{Await: b.connect, Private: private, Covered: e.cfg.Pod.Spec.Covers}
	}
	for _, s := range b.seeds {
		cfg.Seeds = append(cfg.Seeds, s.Outer)
	}
	if b.procs, err = migrate.Restore(ctx, cfg, r); err != nil {
		return err
	}
	b.notes = job.Notes(job.NoteAttribute, note)
	pids := b.procs.PIDs()
	for i := range b.from.ranks {
		if inner, ok := m.Ranks[b.from.ranks[i].Rank]; ok {
			b.from.ranks[i].Inner, b.from.ranks[i].PID = inner, pids[inner]
		}
	}
	return nil
}

// endSeeds ends the seeds: the processes are children of pod-init.
func (b *rebuilding) endSeeds() error {
	var errs []error
	for _, s := range b.seeds {
		err := unix.PidfdSendSignal(pid1.FD(s.Pidfd), unix.SIGKILL, nil, 0)
		if errors.Is(err, unix.ESRCH) {
			err = nil
		}
		errs = append(errs, err, s.Pidfd.Close())
	}
	b.seeds = nil
	return errors.Join(errs...)
}

// release releases the connections, then the processes; stopped leaves the processes stopped.
func (b *rebuilding) release(ctx context.Context, stopped bool) error {
	if err := b.from.socks.Release(ctx); err != nil {
		return err
	}
	if err := b.from.socks.Close(); err != nil {
		return err
	}
	if b.procs == nil {
		return nil
	}
	b.procs.LeaveStopped = stopped
	return b.procs.Release(ctx)
}

// undo ends what was built.
func (b *rebuilding) undo() error {
	var errs []error
	if b.procs != nil {
		errs = append(errs, b.procs.Kill())
	}
	if b.from.socks != nil {
		errs = append(errs, b.from.socks.Close())
	}
	if b.image != nil {
		errs = append(errs, b.image.Close())
	}
	return errors.Join(append(errs, b.endSeeds())...)
}

// sources gives rebuilt processes what comes from outside of the image.
type sources struct {
	ranks    []Rank
	manifest *image.Manifest
	socks    *stream.Restored
}

// move assigns the threads of the image to processors of this node. It changes the manifest itself,
// because a later rollback in place to this epoch uses the manifest too.
func (s *sources) move(moved func(job.Rank, []uint64) []uint64) {
	for i := range s.manifest.Processes {
		p := &s.manifest.Processes[i]
		r, ok := s.rankOf(p)
		for k := range p.Threads {
			if t := &p.Threads[k]; ok {
				t.Affinity = moved(r, t.Affinity)
			}
		}
	}
}

// Descriptor implements migrate.Sources.
func (s *sources) Descriptor(_ context.Context, id int, d *image.Description) (int, error) {
	switch d.Kind {
	case image.FDTCP, image.FDListener:
		if d.TCP != nil {
			if fd, ok := s.socks.Socket(d.TCP.Cookie); ok {
				return fd, nil
			}
		}
		return -1, fmt.Errorf("%w: connection without a record", image.ErrMismatch)
	case image.FDExternal:
		r, ok := s.owner(id)
		if !ok {
			return -1, fmt.Errorf("%w: %q is nobody's", image.ErrMismatch, d.External)
		}
		for _, m := range s.ranks {
			if f := m.Given[d.External]; m.Rank == r && f != nil {
				return pid1.FD(f), nil
			}
		}
		return -1, fmt.Errorf("%w: rank %d has no %q", image.ErrMismatch, r, d.External)
	}
	return -1, fmt.Errorf("%w: descriptor of kind %s", image.ErrMismatch, d.Kind)
}

// owner returns the rank that a description belongs to: that of the first
// process which has it, or of its ancestor.
func (s *sources) owner(id int) (job.Rank, bool) {
	for i := range s.manifest.Processes {
		p := &s.manifest.Processes[i]
		for _, fd := range p.FDs {
			if fd.Desc == id {
				return s.rankOf(p)
			}
		}
	}
	return 0, false
}

func (s *sources) rankOf(p *image.Process) (job.Rank, bool) {
	for p != nil {
		for r, pid := range s.manifest.Ranks {
			if pid == p.PID {
				return r, true
			}
		}
		p = s.manifest.Process(p.PPID)
	}
	return 0, false
}

// startSeed starts a seed in the pod, with a process number above those of the image. Processes that
// ranks start later are numbered from there, clear of pod-init's threads.
func (e *Engine) startSeed(ctx context.Context, pid int) (pid1.Process, error) {
	program, err := migrate.SeedFile()
	if err != nil {
		return pid1.Process{}, err
	}
	defer func() { _ = program.Close() }() // the seed has its copy
	return e.cfg.Processes.Start(ctx, pid1.Spec{PID: pid, Path: migrate.SeedPath, Argv: []string{"lam-seed"}, Dir: "/", Umask: -1}, program)
}
