package bench

// The parts of SpeedParts that measure jobs on a cluster.

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// rollbackLoad is a job whose rollback can be timed. The rank that is lost is tiny, and files are not
// rolled back, or memory would be restored unseen during the wait for the fence.
func rollbackLoad(mb, percent int) load {
	return load{mb: mb, percent: percent, secondMB: 1, flags: []string{"--files", "seek"}}
}

// rollBack takes a checkpoint and loses the second rank. It returns the bill of the recovery.
func (j *churning) rollBack(ctx context.Context) (map[string]float64, error) {
	if err := j.protect(ctx); err != nil {
		return nil, err
	}
	n, err := j.nodeOf(ctx, 1)
	if err != nil {
		return nil, err
	}
	bill, _, err := j.lose(ctx, n)
	if err == nil && bill["rollback"] == 0 {
		err = fmt.Errorf("no rank was rolled back in place: %v", bill)
	}
	return bill, err
}

// rollback compares rollbacks in place after few changes and after many.
func (s *speed) rollback(ctx context.Context, mb int) error {
	type times struct{ whole, pages Sample }
	timed := func(percent int, t *times) turn {
		return s.churning(rollbackLoad(mb, percent), func(ctx context.Context, j *churning) error {
			bill, err := j.rollBack(ctx)
			t.whole.Add(bill["rollback"])
			t.pages.Add(bill["pages"])
			return err
		})
	}
	var few, all times
	if err := s.inTurns(ctx, timed(1, &few), timed(100, &all)); err != nil {
		return err
	}
	s.add(fmt.Sprintf("rollback of %d MB, 1 %% changed", mb), "ms", few.whole, "as lam job reports it")
	s.add("  all changed", "ms", all.whole, "")
	s.ratio("ratio", few.whole, all.whole, rollbackBar)
	s.ratio("ratio of copying the pages alone", few.pages, all.pages, 0)
	return nil
}

// inARow is the number of checkpoints among which the worst stall is looked for.
const inARow = 10

// stalls takes checkpoints one after the other, each with all memory changed. They have no second
// replica, which begins after the stall and would double the time on the one disk of a local cluster.
func (s *speed) stalls(ctx context.Context, mb int) error {
	var worst, reported, durable, size Sample
	l := load{mb: mb, percent: 100, flags: []string{"--replicas", "1"}}
	err := s.inTurns(ctx, s.churning(l, func(ctx context.Context, j *churning) error {
		var seen, told []float64
		for range inARow {
			began := time.Now()
			done, took, all, err := j.timedCheckpoint(ctx)
			if err != nil {
				return err
			}
			longest, _ := all.pauses(began)
			seen, told = append(seen, Millis(longest)), append(told, done.StallMS)
			durable.Add(took.Seconds())
			size.Add(float64(done.Bytes) / megabyte / float64(2*mb))
		}
		worst.Add(slices.Max(seen))
		reported.Add(slices.Max(told))
		return nil
	}))
	if err != nil {
		return err
	}
	s.add(fmt.Sprintf("stall at %d MB a rank, worst of %d", mb, inARow), "ms", worst, "as the program sees it")
	s.add("  as lam checkpoint reports it", "ms", reported, "")
	s.add("  a checkpoint until committed", "s", durable, "two ranks, one replica")
	s.add("  its size / the ranks' memory", "", size, "")
	return nil
}

// spare compares the recovery from a power-off with that of a job with a tenth of the memory.
func (s *speed) spare(ctx context.Context, mb int) error {
	type times struct{ stood, total, stored Sample }
	timed := func(mb int, t *times) turn {
		return s.churning(load{mb: mb, percent: 100}, func(ctx context.Context, j *churning) error {
			if err := j.protect(ctx); err != nil {
				return err
			}
			n, err := j.follower(ctx)
			if err != nil {
				return err
			}
			bill, stood, err := j.lose(ctx, n)
			t.stored.Add(j.stored.Seconds())
			t.stood.Add(stood.Seconds())
			t.total.Add(bill["total"] / 1000)
			return err
		})
	}
	var large, small times
	if err := s.inTurns(ctx, timed(mb, &large), timed(mb/10, &small)); err != nil {
		return err
	}
	tenth := fmt.Sprintf("  at %d MB", mb/10)
	s.add(fmt.Sprintf("recovery on a spare at %d MB a rank", mb), "s", large.stood, "as the program sees it")
	s.add(tenth, "s", small.stood, "")
	s.ratio("ratio", large.stood, small.stood, spareBar)
	s.add("  without detection", "s", large.total, "as lam job reports it")
	s.add(tenth, "s", small.total, "")
	s.ratio("ratio", large.total, small.total, spareBar)
	s.add("  the checkpoint before, until committed", "s", large.stored, "two ranks, two replicas")
	return nil
}

// move drains a node of a protected job, with little of the memory changing and with all.
func (s *speed) move(ctx context.Context, mb int) error {
	type times struct{ void, command Sample }
	timed := func(percent int, t *times) turn {
		return s.churning(load{mb: mb, percent: percent}, func(ctx context.Context, j *churning) error {
			if err := j.protect(ctx); err != nil {
				return err
			}
			n, err := j.nodeOf(ctx, 1) // rank 0 tells the times, and must lose no line
			if err != nil {
				return err
			}
			began := time.Now()
			took, all, err := j.drain(ctx, n)
			if err != nil {
				return err
			}
			_, void := all.kept().pauses(began)
			t.void.Add(void.Seconds())
			t.command.Add(took.Seconds())
			return nil
		})
	}
	var calm, busy times
	var tcp Sample
	if err := s.inTurns(ctx, timed(5, &calm), timed(100, &busy), func(ctx context.Context, _ string) error {
		took, err := transferSeconds(ctx, mb)
		tcp.Add(took)
		return err
	}); err != nil {
		return err
	}
	const what = "pauses and repeated work"
	beside := func(t times) { s.add("  lam drain returns after", "s", t.command, "") }
	s.judge(fmt.Sprintf("move of %d MB, 5 %% changing", mb), "s", calm.void, calmMoveS, fmt.Sprintf("<= %g", calmMoveS), what)
	beside(calm)
	s.add(fmt.Sprintf("move of %d MB, all changing", mb), "s", busy.void, what)
	s.add("  plain TCP transfer", "s", tcp, "")
	s.ratio("ratio", busy.void, tcp, busyMoveBar)
	beside(busy)
	return nil
}
