package bench

// The parts of SpeedParts that measure one process.

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"time"
)

// heapChanges is how many words of its memory the process changes in a millisecond.
const heapChanges = 1000

// on makes a turn of what is done to a process of so many megabytes under a checkpointer.
func (s *speed) on(c checkpointer, mb, changes int, do func(context.Context, *subject) error) turn {
	return func(ctx context.Context, dir string) error {
		p, err := c.begin(ctx, dir, s.path(heap), strconv.Itoa(mb), strconv.Itoa(changes))
		defer p.end()
		if err != nil {
			return err
		}
		return do(ctx, p)
	}
}

// ifItRuns makes a rival's failure a note in the report, and spares it further turns.
func (s *speed) ifItRuns(c checkpointer, t turn) turn {
	return func(ctx context.Context, dir string) error {
		if _, err := exec.LookPath(c.store("")[0]); err != nil {
			s.broken[c.name] = "not installed"
		}
		if s.broken[c.name] != "" {
			return nil
		}
		if err := t(ctx, dir); err != nil {
			s.broken[c.name] = "does not run here: " + oneLine(err)
		}
		return context.Cause(ctx)
	}
}

// rival adds what a rival took, with the ratio of ours to that, or why there is no figure.
func (s *speed) rival(name string, ours, theirs Sample, bar float64, note string) {
	s.rivalIn("s", name, ours, theirs, bar, note)
}

// rivalIn is rival for another unit than seconds.
func (s *speed) rivalIn(unit, name string, ours, theirs Sample, bar float64, note string) {
	if theirs.N < ours.N {
		s.add("  "+name, "", Sample{}, s.broken[name])
		return
	}
	s.add("  "+name, unit, theirs, note)
	s.ratio("ratio to "+name, ours, theirs, bar)
}

// durable compares the time until a checkpoint is on the disk with dd's for the process's memory.
func (s *speed) durable(ctx context.Context, mb int) error {
	type times struct{ durable, stall Sample }
	timed := func(c checkpointer, t *times) turn {
		return s.on(c, mb, heapChanges, func(ctx context.Context, p *subject) error {
			took, err := p.checkpoint(ctx)
			if err == nil {
				t.durable.Add(took.durable.Seconds())
				t.stall.Add(Millis(took.stall))
			}
			return err
		})
	}
	var ours times
	var dd Sample
	theirs := make([]times, len(rivals()))
	turns := []turn{timed(lamProc(s.Lam), &ours), func(ctx context.Context, dir string) error {
		took, err := ddSeconds(ctx, dir, mb)
		dd.Add(took)
		return err
	}}
	for i, c := range rivals() {
		turns = append(turns, s.ifItRuns(c, timed(c, &theirs[i])))
	}
	if err := s.inTurns(ctx, turns...); err != nil {
		return err
	}
	stood := func(t times) string { return fmt.Sprintf("longest pause %.0f ms", t.stall.Median) }
	s.add(fmt.Sprintf("checkpoint of %d MB until durable", mb), "s", ours.durable, stood(ours))
	s.add("  dd", "s", dd, "")
	s.ratio("ratio to dd", ours.durable, dd, durableBar)
	for i, c := range rivals() {
		s.rival(c.name, ours.durable, theirs[i].durable, 0, stood(theirs[i]))
	}
	return nil
}

// inPlace compares a rollback with a restart, each from an image that was just written.
func (s *speed) inPlace(ctx context.Context, mb int) error {
	var rollback, restart Sample
	c := lamProc(s.Lam)
	err := s.inTurns(ctx, s.on(c, mb, heapChanges, func(ctx context.Context, p *subject) error {
		if _, err := p.checkpoint(ctx); err != nil {
			return err
		}
		pid, err := p.id()
		if err == nil {
			err = pause(ctx, time.Second) // for changes to undo
		}
		if err != nil {
			return err
		}
		began := time.Now()
		if err := execute(p.command(ctx, []string{s.Lam, "proc", "rollback", "--pid", pid, imageDir})); err != nil {
			return err
		}
		rollback.Add(time.Since(began).Seconds())
		_, err = p.ticksUntil(ctx, time.Now())
		return err
	}), s.on(c, mb, heapChanges, func(ctx context.Context, p *subject) error {
		if err := p.vacate(ctx); err != nil {
			return err
		}
		took, err := p.start(ctx, p.restart)
		restart.Add(took.Seconds())
		return err
	}))
	if err != nil {
		return err
	}
	s.add(fmt.Sprintf("lam proc rollback of %d MB", mb), "s", rollback, "")
	s.rival("lam proc restart", rollback, restart, inPlaceBar, "")
	return nil
}

// cold compares a restart from an image that is not cached with reading the same files.
func (s *speed) cold(ctx context.Context, mb int) error {
	restart := func(ctx context.Context, p *subject, seconds *Sample) error {
		defer p.end()
		if err := evict(p.images()); err != nil {
			return err
		}
		took, err := p.start(ctx, p.restart)
		if err == nil {
			seconds.Add(took.Seconds())
		}
		return err
	}
	var ours, reading Sample
	theirs := make([]Sample, len(rivals()))
	turns := []turn{s.on(lamProc(s.Lam), mb, heapChanges, func(ctx context.Context, p *subject) error {
		if err := p.vacate(ctx); err != nil {
			return err
		}
		read := func() error {
			took, err := readSeconds(ctx, p.images())
			reading.Add(took)
			return err
		}
		if ours.N%2 == 1 { // a cache below the kernel's would favour the later one
			return errors.Join(read(), restart(ctx, p, &ours))
		}
		return errors.Join(restart(ctx, p, &ours), read())
	})}
	for i, c := range rivals() {
		turns = append(turns, s.ifItRuns(c, s.on(c, mb, heapChanges, func(ctx context.Context, p *subject) error {
			if err := p.vacate(ctx); err != nil {
				return err
			}
			return restart(ctx, p, &theirs[i])
		})))
	}
	if err := s.inTurns(ctx, turns...); err != nil {
		return err
	}
	s.add(fmt.Sprintf("restart of %d MB from a cold cache", mb), "s", ours, "")
	s.add("  reading the image", "s", reading, "")
	s.ratio("ratio to reading", ours, reading, coldBar)
	for i, c := range rivals() {
		s.rival(c.name, ours, theirs[i], map[string]float64{criuName: 1}[c.name], "")
	}
	return nil
}
