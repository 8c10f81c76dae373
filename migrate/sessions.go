package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/proctree"
	"github.com/lampause/lampause/process/ptrace"
)

// family is the skeleton of the processes that come from one seed.
type family struct {
	b      *builder
	spare  int                    // the pid of short-lived helpers
	frozen map[int]*ptrace.Frozen // by pid, with zombies and placeholders; 0 is the seed
	byPID  map[int]*rebuilt
	out    []*rebuilt      // parents before their children
	ending []proctree.Step // that created the zombies and placeholders which have not ended yet
}

// skeleton clones the process tree from the nth seed: every process with its pid, parent, session and group, but
// still a copy of the seed.
func (b *builder) skeleton(ctx context.Context, seed *ptrace.Frozen, nth int, members []proctree.Process) (_ []*rebuilt, err error) {
	steps, err := proctree.Plan(members, proctree.OuterSession(b.tree))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", image.ErrMismatch, err)
	}
	if err := process.LiftLimits(ctx, seed); err != nil {
		return nil, fmt.Errorf("seed: %w", err)
	}
	k := &family{b: b, spare: b.freePID(nth), frozen: map[int]*ptrace.Frozen{0: seed}, byPID: map[int]*rebuilt{}}
	defer func() {
		for _, s := range k.ending {
			err = errors.Join(err, k.frozen[s.PID].Kill())
		}
	}()
	for _, s := range steps {
		do := k.create
		if s.Setsid {
			do = k.startSession
		}
		if err := do(ctx, s); err != nil {
			return nil, fmt.Errorf("process %d: %w", s.PID, err)
		}
	}
	if err := k.processGroups(ctx, members); err != nil {
		return nil, err
	}
	if err := k.endZombies(ctx, members); err != nil {
		return nil, err
	}
	return k.out, k.terminals(ctx)
}

// create clones the process of a step.
func (k *family) create(ctx context.Context, s proctree.Step) error {
	switch {
	case s.From != s.Parent:
		return k.adopt(ctx, s)
	case s.From == 0:
		return k.clone(ctx, s, k.frozen[0], ptrace.CloneArgs{Flags: unix.CLONE_PARENT})
	}
	return k.clone(ctx, s, k.frozen[s.From], ptrace.CloneArgs{ExitSignal: unix.SIGCHLD})
}

func (k *family) clone(ctx context.Context, s proctree.Step, from *ptrace.Frozen, args ptrace.CloneArgs) error {
	args.SetTID = []int{s.PID}
	f, err := from.CloneProcess(ctx, args)
	if err != nil {
		return fmt.Errorf("clone: %w", err)
	}
	k.frozen[s.PID] = f
	img := k.b.m.Process(s.PID)
	if img == nil || img.Exited != nil {
		k.ending = append(k.ending, s)
		return nil
	}
	p := &rebuilt{img: img, f: f}
	k.byPID[s.PID], k.out = p, append(k.out, p)
	if k.b.add(p); k.b.r != nil { // a standby has no image
		p.pages, err = k.b.r.Process(s.PID)
	}
	return err
}

// adopt clones a process from an intermediate parent that exits at once, as when a daemon starts. Meanwhile the
// real parent is the nearest subreaper.
func (k *family) adopt(ctx context.Context, s proctree.Step) error {
	reap := func(on uint64) error {
		if s.Parent == 0 {
			return nil
		}
		return k.frozen[s.Parent].Inject(ctx, unix.SYS_PRCTL, unix.PR_SET_CHILD_SUBREAPER, on)
	}
	if err := reap(1); err != nil {
		return err
	}
	between, err := k.frozen[s.From].CloneProcess(ctx, ptrace.CloneArgs{SetTID: []int{k.spare}})
	if err != nil {
		return fmt.Errorf("clone: %w", err)
	}
	err = k.clone(ctx, s, between, ptrace.CloneArgs{ExitSignal: unix.SIGCHLD})
	return errors.Join(err, proctree.EndHelper(ctx, k.frozen[s.From], between), reap(0))
}

func (k *family) startSession(ctx context.Context, s proctree.Step) error {
	if err := k.frozen[s.PID].Inject(ctx, unix.SYS_SETSID); err != nil {
		return fmt.Errorf("session: %w", err)
	}
	if p := k.byPID[s.PID]; p != nil {
		if err := k.b.control(ctx, p); err != nil {
			return fmt.Errorf("terminal: %w", err)
		}
	}
	return nil
}

// processGroups puts every process in its group. One that was outside of the image may not be there to join.
func (k *family) processGroups(ctx context.Context, list []proctree.Process) error {
	members := make([]*proctree.Member, len(list))
	for i, p := range list {
		members[i] = &proctree.Member{Frozen: k.frozen[p.PID], PID: p.PID, Group: p.Group}
	}
	taken, err := proctree.Regroup(ctx, members)
	for _, m := range taken {
		k.b.noteAttribute(m.PID, fmt.Sprintf("its process group %d belongs to another session now", m.Group))
	}
	return err
}

// endZombies ends the zombies of list, and removes the placeholders.
func (k *family) endZombies(ctx context.Context, list []proctree.Process) (err error) {
	for len(k.ending) > 0 {
		s := k.ending[0]
		f := k.frozen[s.PID]
		k.ending = k.ending[1:]
		switch i := slices.IndexFunc(list, func(p proctree.Process) bool { return p.PID == s.PID }); {
		case i >= 0:
			err = ptrace.EndWith(ctx, f, list[i].Status)
		case s.Parent == 0:
			err = f.Kill() // init reaps it
		default:
			err = proctree.EndHelper(ctx, k.frozen[s.Parent], f)
		}
		if err != nil {
			return fmt.Errorf("end process %d: %w", s.PID, err)
		}
	}
	return nil
}

// freePID returns the nth number that neither a process nor a group of the image has.
func (b *builder) freePID(nth int) int {
	used := map[int]bool{}
	for i := range b.m.Processes {
		p := &b.m.Processes[i]
		used[p.PGID], used[p.SID] = true, true
		for _, th := range p.Threads {
			used[th.TID] = true
		}
		for _, z := range p.Zombies {
			used[z.PID], used[z.Group], used[z.Session] = true, true, true
		}
	}
	for _, c := range b.m.Containers {
		for _, m := range c.Mounts {
			if m.Server != nil {
				used[m.Server.PID] = true
			}
		}
	}
	for pid := 1000; ; pid-- {
		if used[pid] {
			continue
		}
		if nth--; nth < 0 {
			return pid
		}
	}
}
