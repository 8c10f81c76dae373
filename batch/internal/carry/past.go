package carry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/image"
)

// passOn gives the script the remaining output of a program that ended while the script was lost.
func (c *starter) passOn(ctx context.Context) error {
	from, err := c.step.NewestMark()
	if err != nil {
		return err
	}
	if err := c.openStreams(ctx, from, true); err != nil {
		return err
	}
	c.streams.Config.Relayed = false
	if err := c.rollBackOutput(from, false); err != nil {
		return err
	}
	p := &past{step: c.step.Dir, status: unix.WaitStatus(c.step.Record.Late.Status)}
	stdio, _ := c.streams.ForProgram()
	if p.to, err = stdio.Again(); err != nil {
		c.streams.Drop()
		return err
	}
	c.program = p
	c.tell("run %d, on %s: the program had ended after its script was lost, and is not run again", len(c.step.Record.Runs)+1, host.Name())
	if from != nil {
		c.earlier = from.Ran
	}
	return nil
}

// past is a Program that has ended, and whose output is still to be passed on.
type past struct {
	step   string
	status unix.WaitStatus
	to     streams.Stdio
}

// Wait implements Program.
func (p *past) Wait(context.Context) (unix.WaitStatus, error) {
	var err error
	for fd := 1; fd <= 2; fd++ {
		from, oerr := os.Open(ledger.RestOf(p.step, fd))
		if oerr == nil {
			_, oerr = io.Copy(p.to[fd], from)
			_ = from.Close() // read only
		}
		err = errors.Join(err, oerr)
	}
	for _, f := range p.to {
		err = errors.Join(err, f.Close())
	}
	return p.status, err
}

// Checkpoint implements Program: the next run passes all of it on again.
func (*past) Checkpoint(context.Context, *image.JobDir, bool, Hooks) (Saved, error) {
	return Saved{}, fmt.Errorf("the program has ended: %w", unix.ESRCH)
}

// Signal implements Program.
func (*past) Signal(unix.Signal) error { return nil }

// Asks implements Program.
func (*past) Asks() <-chan struct{} { return nil }

// Catches implements Program.
func (*past) Catches(unix.Signal) (bool, error) { return true, nil }

// Close implements Program.
func (*past) Close() error { return nil }
