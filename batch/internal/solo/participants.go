package solo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/wishes"
)

// participants are those of a program's processes that take part in its checkpoints.
type participants struct {
	*wishes.Programs
	patience time.Duration
	told     bool // that the checkpoint is over
}

// ask has the callbacks of process pid and of the processes that belong to it prepare for a checkpoint;
// with a patience of 0 no process is asked.
//
// Expected errors: *pause.Refusal; all processes continue then.
func ask(ctx context.Context, pid int, patience time.Duration) (*participants, error) {
	p := &participants{Programs: &wishes.Programs{}, patience: patience}
	if patience == 0 {
		return p, nil
	}
	pids, err := trees(pid)
	if err != nil {
		return nil, err
	}
	wait, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if p.Programs, err = wishes.Find(wait, pids); err == nil {
		if err = p.Prepare(wait); err != nil {
			p.goOn()
			err = errors.Join(err, p.Close())
		}
	}
	var r *wishes.Refusal
	if !errors.As(err, &r) {
		return p, err
	}
	refusal := &pause.Refusal{}
	for _, o := range r.Objections {
		refusal.Obstacles = append(refusal.Obstacles, o.String())
	}
	return nil, refusal
}

// tellRestored tells frozen processes that they are back at a checkpoint; end waits for their callbacks.
func tellRestored(ctx context.Context, pids []int, e wishes.Event) (*participants, error) {
	found, err := wishes.Find(ctx, pids)
	if err != nil {
		return nil, fmt.Errorf("callbacks: %w", err)
	}
	found.Tell(e)
	return &participants{Programs: found, patience: wishes.Patience, told: true}, nil
}

// goOn tells all participants, once, that the checkpoint is over. p may be nil.
func (p *participants) goOn() {
	if p != nil && !p.told {
		p.told = true
		p.Tell(wishes.Continued)
	}
}

// end waits for the callbacks to finish, unless the processes stay stopped, and returns their failures
// as notes for the user. p may be nil.
func (p *participants) end(ctx context.Context, stand bool) []string {
	if p == nil {
		return nil
	}
	p.goOn()
	if stand {
		_ = p.Close() // no answers are awaited
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.patience)
	defer cancel()
	var notes []string
	err := p.Answers(ctx)
	var r *wishes.Refusal
	if errors.As(err, &r) {
		for _, o := range r.Objections {
			notes = append(notes, o.String())
		}
	} else if err != nil {
		notes = append(notes, err.Error())
	}
	if err := p.Close(); err != nil {
		notes = append(notes, err.Error())
	}
	return notes
}
