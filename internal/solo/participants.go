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

// ask has the callbacks of process pid and what belongs to it get ready for a checkpoint;
// with a patience of 0 nobody is asked.
//
// Expected errors: *pause.Refusal; all go on then.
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

// tellRestored tells frozen processes that they are back at a checkpoint; end waits for what
// they do then.
func tellRestored(ctx context.Context, pids []int, e wishes.Event) (*participants, error) {
	found, err := wishes.Find(ctx, pids)
	if err != nil {
		return nil, fmt.Errorf("callbacks: %w", err)
	}
	found.Tell(e)
	return &participants{Programs: found, patience: wishes.Patience, told: true}, nil
}

// goOn tells all that the checkpoint is over, once. Nil has nobody to tell.
func (p *participants) goOn() {
	if p != nil && !p.told {
		p.told = true
		p.Tell(wishes.Continued)
	}
}

// end waits for what the callbacks have to do since, unless the processes stand still, and
// returns what went wrong there, for people. Nil has nobody to wait for.
func (p *participants) end(ctx context.Context, stand bool) []string {
	if p == nil {
		return nil
	}
	p.goOn()
	if stand {
		_ = p.Close() // nobody is asked any more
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
