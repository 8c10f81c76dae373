package proctree

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Member is a frozen process that is in its session already.
type Member struct {
	Frozen *ptrace.Frozen
	PID    int
	Group  int // that it belongs in; 0 is one outside of the pid namespace, which cannot be joined

	now int
}

// Regroup puts processes into their groups. Only the process whose pid is the id of a group can create it, and the
// group lasts only while it has members. taken lists the processes that stay where they are, because their group
// is gone and its id belongs to a process that is not a member.
//
// Expected errors: those of ptrace.Batch.Run and ptrace.Frozen.CloneProcess.
func Regroup(ctx context.Context, members []*Member) (taken []*Member, err error) {
	wanted := map[int]bool{}
	for _, m := range members {
		st, err := procfs.ReadStatus(m.Frozen.PID)
		if err != nil {
			return nil, err
		}
		m.now, wanted[m.Group] = st.InnerGroup(), true
	}
	if !slices.ContainsFunc(members, (*Member).misplaced) {
		return nil, nil
	}
	for _, m := range members {
		if !wanted[m.PID] {
			continue
		}
		if err := m.join(ctx, m.PID); err != nil {
			return nil, err
		}
		if m.Group == m.PID {
			continue
		}
		holder, why := m.Frozen.CloneProcess(ctx, ptrace.CloneArgs{}) // keeps the group alive when m moves on
		if why != nil {
			return nil, fmt.Errorf("group %d: %w", m.PID, why)
		}
		defer func() { err = errors.Join(err, EndHelper(ctx, m.Frozen, holder)) }()
	}
	for _, m := range members {
		if !m.misplaced() {
			continue
		}
		err := m.join(ctx, m.Group)
		if errors.Is(err, unix.EPERM) || errors.Is(err, unix.ESRCH) {
			err = m.joinNew(ctx)
		}
		if errors.Is(err, unix.EEXIST) {
			taken = append(taken, m)
		} else if err != nil {
			return nil, err
		}
	}
	return taken, nil
}

// Stranded returns the processes of list that Regroup could not put back, given their groups now. A group cannot be
// created again while a zombie or a session without a leader has its id, so one member has to stay in it throughout.
func Stranded(list []Process, now map[int]int) []Process {
	if !slices.ContainsFunc(list, func(p Process) bool { return !p.Zombie && now[p.PID] != p.Group }) {
		return nil
	}
	outer := OuterSession(list)
	wanted, taken, safe := map[int]bool{}, map[int]bool{}, map[int]bool{0: true}
	for _, p := range list {
		wanted[p.Group], taken[p.PID] = true, true
		taken[p.Session] = taken[p.Session] || p.Session != outer
	}
	for _, p := range list {
		stays := p.Zombie || now[p.PID] == p.Group && !wanted[p.PID]
		safe[p.Group] = safe[p.Group] || stays
		safe[p.PID] = safe[p.PID] || !p.Zombie
	}
	return slices.DeleteFunc(slices.Clone(list), func(p Process) bool { return safe[p.Group] || !taken[p.Group] })
}

func (m *Member) misplaced() bool { return m.Group != 0 && m.now != m.Group }

func (m *Member) join(ctx context.Context, group int) error {
	if m.now == group {
		return nil
	}
	if err := m.Frozen.Inject(ctx, unix.SYS_SETPGID, 0, uint64(group)); err != nil { //nolint:gosec // a pid
		return fmt.Errorf("process %d: group %d: %w", m.PID, group, err)
	}
	m.now = group
	return nil
}

// joinNew has a helper with the right pid create the group of m.
func (m *Member) joinNew(ctx context.Context) error {
	h, err := m.Frozen.CloneProcess(ctx, ptrace.CloneArgs{SetTID: []int{m.Group}})
	if err != nil {
		return fmt.Errorf("group %d: %w", m.Group, err)
	}
	if err = h.Inject(ctx, unix.SYS_SETPGID, 0, 0); err == nil {
		err = m.join(ctx, m.Group)
	}
	return errors.Join(err, EndHelper(ctx, m.Frozen, h))
}

// EndHelper ends a child of parent, and has parent reap it.
func EndHelper(ctx context.Context, parent, h *ptrace.Frozen) error {
	st, err := procfs.ReadStatus(h.PID)
	if err = errors.Join(err, h.Kill()); err != nil {
		return err
	}
	return parent.Reap(ctx, st.Inner())
}
