package podengine

import (
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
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
	pod    restart.Pod
}

// awaitOrder waits for the order, and creates the resources that the processes get from outside the image.
func (b *rebuilding) awaitOrder(ctx context.Context) error {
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
	return nil
}

// connect makes the connections, together with the other pods.
func (b *rebuilding) connect(ctx context.Context) error {
	return b.pod.Connect(ctx, b.engine.cfg.Streams, b.image.Manifest(), b.order.Incarnation)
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
		if err = b.awaitOrder(ctx); err == nil {
			err = b.connect(ctx)
		}
	}
	if err == nil && anyRank {
		err = b.buildProcesses(ctx, r)
	}
	if err != nil {
		return err
	}
	running, given, err := listRunning(b.from.ranks)
	if err != nil {
		return err
	}
	e.session.Pod.SetRanks(running, given)
	if err := e.session.Pod.Adopt(ctx, r, b.pod.Sockets.Record()); err != nil {
		return err
	}
	b.image = nil // owned by pause now
	if b.order.Live {
		e.session.Pod.Disown()
	}
	return nil
}

// buildProcesses builds the processes of the image, from seeds, and notes the
// ranks' new numbers.
func (b *rebuilding) buildProcesses(ctx context.Context, r *image.Reader) error {
	e, m := b.engine, r.Manifest()
	cfg := migrate.Config{
		Log: e.cfg.Log, Sources: &b.from, Scratch: e.cfg.Scratch, OldPrograms: e.cfg.Pod.Spec.OldPrograms,
		Abstract: e.cfg.Streams.AbstractNames(),
		Verified: true, // by the daemon, before the order
		Fatal:    true, // as in New

		SharedCredentials: e.cfg.Pod.Spec.Fabric == job.FabricOFI,

		Files: job.FilePolicy(e.cfg.Pod.Spec.Files), Undone: e.cfg.Journal.Undone, Guard: e.cfg.Journal.Guard, Permit: e.cfg.permit, AwaitLocks: job.LocksOutlive,
	}
	if b.order == nil {
		cfg.Ahead = &migrate.Ahead{Await: b.awaitOrder, Connect: b.connect, Private: private, Covered: e.cfg.Pod.Spec.Covers}
	} else {
		cfg.OnConflict, cfg.Exempt = b.order.OnConflict, e.cfg.Pod.Spec.FilesExempt
		cfg.Hollow, cfg.LocksFreed = b.order.Live, b.order.LocksFreed
	}
	err := e.standby.lend(ctx, m.Epoch, cfg.Hollow, func(s *restart.Standby) error {
		b.pod.Standby = s
		return b.pod.Build(ctx, e.cfg.Processes, r, cfg)
	})
	if err != nil {
		return err
	}
	pids := b.pod.Processes.PIDs()
	for i := range b.from.ranks {
		if inner, ok := m.Ranks[b.from.ranks[i].Rank]; ok {
			b.from.ranks[i].Inner, b.from.ranks[i].PID = inner, pids[inner]
		}
	}
	return nil
}

// undo ends what was built.
func (b *rebuilding) undo() error {
	err := b.pod.Close()
	if b.image != nil {
		err = errors.Join(err, b.image.Close())
	}
	return err
}

// sources gives rebuilt processes what comes from outside of the image.
type sources struct {
	ranks    []Rank
	manifest *image.Manifest
}

// move assigns the threads of the image to processors of this node. It changes the manifest itself,
// because a later rollback in place to this epoch uses the manifest too.
func (s *sources) move(moved func(job.Rank, []uint64) []uint64) {
	for i := range s.manifest.Processes {
		p := &s.manifest.Processes[i]
		r, ok := s.manifest.RankOf(p.PID)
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
				return s.manifest.RankOf(p.PID)
			}
		}
	}
	return 0, false
}
