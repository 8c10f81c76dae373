package batch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/host/statefile"
)

// Late is the end of a program that outlived its script.
type Late struct {
	Status uint32 `json:"status"` // wait status
	Whole  bool   `json:"whole"`  // the step has all that it printed: it is not run again
}

// restOf is what a program printed on a descriptor after its newest mark, and after its script.
func restOf(step string, fd int) string { return filepath.Join(step, fmt.Sprintf("rest.%d", fd)) }

// EndAlone notes the end of a program whose script is lost, so that the next run of the job does
// not run it again. That run prints what rest writes: all output since Hooks.Standing was called with
// printed, or since the program began if printed is empty.
//
// Expected errors: those of rest, after which the program is run again; those of the file system.
func EndAlone(step string, status unix.WaitStatus, rest func(printed string, out, errs *os.File) error) error {
	s := &Step{Dir: step, Name: filepath.Base(step)}
	if err := readJSON(s.recordFile(), &s.Record); err != nil || len(s.Record.Runs) == 0 { // only the lost node had its directory
		return err
	}
	from, err := s.newestMark()
	if err != nil {
		return err
	}
	out, err1 := os.Create(restOf(step, 1))
	errs, err2 := os.Create(restOf(step, 2))
	if err = errors.Join(err1, err2); err == nil {
		printed := ""
		if from != nil {
			printed = from.Printed
		}
		err = errors.Join(rest(printed, out, errs), out.Sync(), errs.Sync())
	}
	_ = errors.Join(out.Close(), errs.Close()) // synced, or of no use
	s.Record.Late = &Late{Status: uint32(status), Whole: err == nil}
	return errors.Join(err, s.Save())
}

// newestMark returns nil when there is none.
func (s *Step) newestMark() (*Mark, error) {
	newest, err := s.Newest()
	if err != nil || len(newest) == 0 {
		return nil, err
	}
	m := s.Record.Marks[newest[0]]
	return &m, nil
}

// Attended marks a program whose script is lost as supervised by this process, until release is
// called.
func Attended(step string) (release func()) {
	f, err := statefile.Lock(filepath.Join(step, heirName))
	if err != nil {
		return func() {} // other processes then requeue the job
	}
	return func() { _ = f.Close() } // nothing is in it
}

const heirName = "heir"

// Beside counts the unfinished programs that ran beside the step's program when their script was lost: those
// that a process attends, and the others.
//
// Expected errors: those of the file system and of the batch system.
func Beside(ctx context.Context, s System, step string) (attended, others int, err error) {
	dir := filepath.Dir(filepath.Dir(step))
	j, err := s.Job(ctx)
	if err == nil {
		j, err = settled(ctx, dir, j, s, func(string) {})
	}
	if err != nil {
		return 0, 0, err
	}
	all, err := List(dir)
	for _, one := range all {
		if one.Job != j.ID || one.Step == filepath.Base(step) || one.State == StateEnded || one.Late || one.Runs == 0 {
			continue
		}
		held, lerr := statefile.IsLocked(filepath.Join(one.Dir, heirName))
		if err = errors.Join(err, lerr); held {
			attended++
		} else {
			others++
		}
	}
	return attended, others, err
}

// passOn gives the script the remaining output of a program that ended while the script was lost.
func (c *carrier) passOn(ctx context.Context) error {
	from, err := c.step.newestMark()
	if err != nil {
		return err
	}
	if err := c.openStreams(ctx, from, true); err != nil {
		return err
	}
	p := &past{step: c.step.Dir, status: unix.WaitStatus(c.step.Record.Late.Status)}
	if p.to, err = c.streams.program.Again(); err != nil {
		c.streams.drop()
		return err
	}
	c.program = p
	c.tell("run %d, on %s: the program had ended after its script was lost, and is not run again", len(c.step.Record.Runs)+1, nodeName())
	if from == nil {
		c.report(c.streams.doubled(&Mark{Outputs: c.step.Record.Start}, false))
		return nil
	}
	c.earlier = from.Ran
	c.report(c.streams.doubled(from, false))
	return nil
}

// past is a Program that has ended, and whose output is still to be passed on.
type past struct {
	step   string
	status unix.WaitStatus
	to     Stdio
}

// Wait implements Program.
func (p *past) Wait(context.Context) (unix.WaitStatus, error) {
	var err error
	for fd := 1; fd <= 2; fd++ {
		from, oerr := os.Open(restOf(p.step, fd))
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
