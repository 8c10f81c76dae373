package tree

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
)

// Stream identifies a file that a rank was given from outside.
type Stream struct{ Dev, Ino uint64 }

// orphans returns the other children of the ranks' parent, if that is the init of a pid namespace below ours.
// Whatever it has adopted was left behind by a rank.
func (g *Tree) orphans() ([]int, error) {
	init := g.initOfRanks()
	if init == 0 {
		return nil, nil
	}
	kids, err := procfs.Children(init)
	return slices.DeleteFunc(kids, g.isRank), err
}

// initOfRanks returns 0 if the parent is no such init, or all ranks have ended.
func (g *Tree) initOfRanks() int {
	for _, r := range g.ranks {
		st, err := procfs.ReadStatus(r.PID)
		if err != nil {
			continue // it has ended
		}
		if parent, err := procfs.ReadStatus(st.PPid); err == nil && len(parent.NSPid) > 1 && parent.Inner() == 1 {
			return st.PPid
		}
		break
	}
	return 0
}

func (g *Tree) isRank(pid int) bool {
	return slices.ContainsFunc(g.ranks, func(r Rank) bool { return r.PID == pid })
}

// freezeOrphans follows the freeze of the ranks.
func (g *Tree) freezeOrphans(ctx context.Context) error {
	return eachChild(g.orphans, func(pid int) error {
		if ptrace.Ended(pid) || g.isSnapshot(pid) {
			return nil
		}
		rank := g.rankOfOrphan(pid)
		if err := g.freezeTree(ctx, rank, pid, 0); err != nil && !errors.Is(err, kernel.ErrGone) {
			return fmt.Errorf("rank %d: %w", rank, err)
		}
		return nil
	})
}

// isSnapshot reports whether a child of init is a forked copy of ours, which we trace.
func (g *Tree) isSnapshot(pid int) bool {
	if q := g.Known(pid); q != nil && q.Frozen != nil {
		return false
	}
	st, err := procfs.ReadStatus(pid)
	if err != nil || st.TracerPid == 0 {
		return false
	}
	_, err = os.Stat(procfs.Path(procfs.Self, "task/"+strconv.Itoa(st.TracerPid)))
	return err == nil
}

// rankOfOrphan returns the rank whose output an orphan has inherited, or else whose session, or else the first.
// The kernel does not remember former parents.
func (g *Tree) rankOfOrphan(pid int) job.Rank {
	for _, fd := range []int{1, 2} {
		var st unix.Stat_t
		if unix.Stat(procfs.FDPath(pid, fd), &st) != nil {
			continue
		}
		if rank, ok := g.Streams[Stream{st.Dev, st.Ino}]; ok {
			return rank
		}
	}
	if st, err := procfs.ReadStat(pid); err == nil {
		if i := slices.IndexFunc(g.ranks, func(r Rank) bool { return r.PID == st.Session }); i >= 0 {
			return g.ranks[i].Rank
		}
	}
	return g.ranks[0].Rank
}
