package pause

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/anonmem"
)

// Pods move while the job runs. The bulk of their memory goes ahead to a standby, in rounds of Survey and
// SendPages. Then all pods take a still epoch: FreezeStill, the captures, and a Resume after which the ranks
// linger. A pod that moves sends the last difference (Outline, SendPages) and the rest (WriteStill). The others
// only get new connections: StopStill, Rejoin, Release. Abandon lets the ranks go on at any point before
// StopStill. A still epoch is never committed here, so the committed one stays available for a rollback.

// outlined is the last outline that was given out.
type outlined struct {
	version anonmem.Version
	bulk    map[int]*memory.Bulk
	procs   map[int]origin // by pid in the pod
	still   *keptEpoch     // nil for a survey
}

// Survey stops the ranks for a moment and outlines their bulk, as a difference from base where that is the
// last outline or the committed epoch.
//
// Expected errors: ErrOrder; *Refusal.
func (p *Pod) Survey(ctx context.Context, base anonmem.Version) (_ *anonmem.Outline, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state.position() != (Position{Running, NoEpoch}) {
		return nil, fmt.Errorf("pause: survey in phase %s: %w", p.state.Phase, ErrOrder)
	}
	if _, err := p.tree.Freeze(ctx, tree.StopLimit); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, p.endStall(ctx)) }()
	obs := &tree.Obstacles{Retry: true}
	if err := errors.Join(p.tree.AwaitAIO(ctx, obs), p.tree.Check(obs)); err != nil {
		return nil, err
	}
	if err := obs.Err(); err != nil {
		return nil, err
	}
	if len(p.tree.Containers.Containers) > 0 {
		return nil, &Refusal{Obstacles: []string{"the ranks are in a container"}}
	}
	if err := p.refuseScratch(); err != nil {
		return nil, err
	}
	snap, found, err := snapshot.Survey(ctx, p.tree, p.pool)
	if err != nil {
		return nil, err
	}
	return p.outline(snap, &outlined{version: anonmem.Version(rand.Text()), bulk: found}, base)
}

// Outline is Survey for a still epoch.
//
// Expected errors: ErrOrder; *Refusal.
func (p *Pod) Outline(epoch job.Epoch, base anonmem.Version) (*anonmem.Outline, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := cmp.Or(p.standsAt(epoch), p.refuseScratch()); err != nil {
		return nil, err
	}
	for _, o := range p.tentative.Objects {
		if o.SharedPath != "" {
			return nil, &Refusal{Obstacles: []string{fmt.Sprintf("the ranks share the deleted file %s with another node", o.Name)}}
		}
	}
	return p.outline(p.tentative.Snapshot, &outlined{version: anonmem.OfEpoch(epoch), bulk: p.tentative.Bulk(), still: p.tentative}, base)
}

// refuseScratch refuses to move a pod with files on the node's own disks. A later return to the committed epoch
// would find those of the move on the new node, and the log of their changes on the old one. p.mu is held.
func (p *Pod) refuseScratch() error {
	for _, snap := range []*keptEpoch{p.committed, p.tentative} {
		if snap == nil {
			continue
		}
		places := snap.Manifest().Places
		if i := slices.IndexFunc(places, func(at image.Place) bool { return at.Created }); i >= 0 {
			return &Refusal{Obstacles: []string{fmt.Sprintf("the ranks have written %s on this node's own disk", places[i].Path)}}
		}
	}
	return nil
}

func (p *Pod) outline(snap *snapshot.Snapshot, now *outlined, base anonmem.Version) (*anonmem.Outline, error) {
	var before map[int]*memory.Bulk
	if p.outlined != nil && p.outlined.version == base {
		before = p.outlined.bulk
	} else if p.committed != nil && anonmem.OfEpoch(p.committed.epoch) == base {
		before = p.committed.Bulk()
	}
	shape, err := snap.Shape()
	if err != nil {
		return nil, err
	}
	o := &anonmem.Outline{Version: now.version, Base: base, Shape: shape, Present: anonmem.Pages{}, Same: anonmem.Pages{}}
	now.procs = map[int]origin{}
	for _, c := range snap.Procs {
		pid, q := c.Image.PID, p.tree.Known(c.PID)
		o.Present[pid], o.Same[pid] = now.bulk[pid].Present, now.bulk[pid].Same(before[pid])
		now.procs[pid] = origin{c.PID, q == nil || q.Kin}
	}
	p.outlined = now
	return o, nil
}

// standsAt refuses unless the ranks have been frozen ever since the still epoch was taken. p.mu is held.
func (p *Pod) standsAt(epoch job.Epoch) error {
	if s := p.tentative; s == nil || s.epoch != epoch || !s.still || !s.whole || !p.lingers() {
		return fmt.Errorf("pause: the ranks do not stand at epoch %d: %w", epoch, ErrOrder)
	}
	return nil
}

// FreezeStill is Freeze for a still epoch. It needs Config.Lingered.
//
// Expected errors: those of Freeze.
func (p *Pod) FreezeStill(ctx context.Context, epoch job.Epoch) (*Report, error) {
	return p.do(ctx, Event{podapi.OpFreeze, epoch}, args{still: true})
}

// WriteStill is Write for a still epoch. The image is hollow: it lacks the bulk, and is of use only to the
// standby that has it. The ranks stay frozen.
//
// Expected errors: those of Write.
func (p *Pod) WriteStill(ctx context.Context, epoch job.Epoch, dir *image.JobDir, o image.Options, x Extra) (*job.Written, error) {
	p.mu.Lock()
	snap := p.tentative
	if err := p.standsAt(epoch); err != nil {
		p.mu.Unlock()
		return nil, err
	}
	defer snap.use()()
	p.mu.Unlock()
	written, err := p.store(ctx, snap, x, dir, o)
	if err != nil {
		return nil, fmt.Errorf("pause: write epoch %d: %w", epoch, err)
	}
	return &written, nil
}

// StopStill is Stop for ranks that stand at a still epoch. They keep the epoch, their leases and their
// asynchronous I/O, as no file goes back.
//
// Expected errors: ErrOrder, and nothing has changed.
func (p *Pod) StopStill(ctx context.Context, epoch job.Epoch) (*Report, error) {
	p.mu.Lock()
	err := p.standsAt(epoch)
	if err == nil {
		p.tentative.stopped = true
	}
	p.mu.Unlock()
	if err != nil {
		return nil, err
	}
	return p.do(ctx, Event{Op: podapi.OpStop}, args{})
}

// Rejoin takes the place of Rollback after StopStill. Only the connections are set anew, as those of the pods
// that have moved are.
//
// Expected errors: ErrOrder; those of socket.Streams.Restore. Stop and Rollback may follow.
func (p *Pod) Rejoin(ctx context.Context, epoch job.Epoch, generation uint64) (*Report, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	snap, r := p.tentative, &Report{}
	if snap == nil || snap.epoch != epoch || !snap.stopped || p.state.Phase != Stopped {
		return nil, fmt.Errorf("pause: the ranks were not stopped at epoch %d: %w", epoch, ErrOrder)
	}
	snap.stopped = false
	if p.cfg.Streams != nil && snap.Record != nil {
		if err := p.reconnect(ctx, snap, generation); err != nil {
			return nil, fmt.Errorf("pause: rejoin: %w", errors.Join(err, p.endRecovery()))
		}
		r.Notes = job.Notes(job.NoteInfo, p.back.Notes...)
	}
	p.dropTentative()
	p.state.Phase, p.state.At = RolledBack, epoch
	return r, nil
}

// reconnect restores the connections, and gives the processes their new sockets.
func (p *Pod) reconnect(ctx context.Context, snap *keptEpoch, generation uint64) error {
	err := p.look(ctx, &tree.Obstacles{}) // the capture has judged them
	if err == nil {
		err = p.inventory.Capture(ctx, &tree.Obstacles{}) // for the epoll entries
	}
	if err != nil {
		return err
	}
	rec := p.sockets.KeepOutside(snap.Record)
	err = p.inventory.WithoutSIGIO(func() (err error) {
		p.back, err = p.cfg.Streams.Restore(ctx, rec, p.sockets, generation)
		p.sockets = nil // Restored closes it
		return err
	})
	if err != nil {
		return err
	}
	fresh := map[uint64]*fdstore.File{}
	for i, now := range p.back.Record().Ends {
		if was := rec.Ends[i].TCP.Cookie; was != now.TCP.Cookie {
			fresh[was] = p.back.File(was)
		}
	}
	if len(fresh) == 0 {
		return nil
	}
	return replaceSockets(ctx, p.inventory, snap, fresh)
}

// replaceSockets puts sockets in the place of those with the given identities, while the ranks are frozen at snap.
func replaceSockets(ctx context.Context, t *fdtable.Table, snap *keptEpoch, fresh map[uint64]*fdstore.File) error {
	if err := t.ReplaceSockets(ctx, fresh); err != nil {
		return err
	}
	for _, c := range snap.Procs {
		for _, owner := range c.Image.Owners {
			o := t.Find(c.PID, owner.FD)
			if o == nil || fresh[o.Cookie()] == nil {
				continue
			}
			if err := process.RestoreOwner(ctx, o.P.Frozen, owner, o.Info.Flags); err != nil {
				return fmt.Errorf("owner of %v: %w", o, err)
			}
		}
	}
	return nil
}

// Disown follows the Adopt of a hollow image: no rollback returns to it, and no image shares its pages.
func (p *Pod) Disown() {
	p.DistrustImage()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.committed != nil {
		p.committed.whole = false
	}
}
