package rollback

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/ptrace"
)

// losses collects the ranks that could not be put back.
type losses struct {
	mu    sync.Mutex
	ranks []job.Rank
	errs  []error
}

func (l *losses) add(rank job.Rank, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Contains(l.ranks, rank) {
		l.ranks = append(l.ranks, rank)
		slices.Sort(l.ranks)
	}
	l.errs = append(l.errs, fmt.Errorf("rank %d: %w", rank, err))
}

// all marks every rank of snap as lost, unless it already is.
func (l *losses) all(snap *snapshot.Snapshot, err error) {
	for _, c := range snap.Procs {
		if !l.has(c.Rank) {
			l.add(c.Rank, err)
		}
	}
}

func (l *losses) has(rank job.Rank) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Contains(l.ranks, rank)
}

func (l *losses) err() error {
	if len(l.ranks) == 0 {
		return nil
	}
	return errors.Join(append([]error{ErrLost}, l.errs...)...)
}

// refusal is err for lost ranks whose processes are untouched: it also wraps a *tree.Refusal with the same reasons.
func (l *losses) refusal() error {
	no := &tree.Refusal{}
	for _, why := range l.errs {
		no.Obstacles = append(no.Obstacles, why.Error())
	}
	return fmt.Errorf("%w%.0w", l.err(), no) // no precision: its text would repeat the first reason
}

// each runs fn for all processes of snap at the same time, and adds the ranks for which it fails.
func (l *losses) each(snap *snapshot.Snapshot, fn func(c *snapshot.Process) error) {
	ptrace.Each(snap.Procs, func(_ int, c *snapshot.Process) {
		if err := fn(c); err != nil {
			l.add(c.Rank, err)
		}
	})
}
