package bench

// The parts of costParts: all the work that a job loses to its checkpoints, by the meter.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// costParts run in this order. The part "cost" is all of them.
const costParts = "cost-meter cost-node cost-cluster cost-few cost-idle cost-growth cost-rivals cost-move"

// Targets of costParts.
const (
	faultsBar                   = 0.05 // for each page
	daemonCopies                = 0.15 // the daemons' own memory, beside the copies of two ranks of 500 MB
	idleReadMB                  = 40.0
	leastEstimate, mostEstimate = 0.7, 1.5
	wakeUpsBar                  = 150.0 // a second
)

// How many checkpoints follow the first.
const laterOnNode, laterInCluster = 2, 3

// fewPercent is the share of memory that changes in a job that changes little.
const fewPercent = 5

// costPart measures costParts.
type costPart struct{ s *speed }

func (p costPart) job(mb, percent int) stepJob { return stepJob{p.s.path(step), mb, percent} }

// measure takes one turn in every round, which adds its figures to f.
func (p costPart) measure(ctx context.Context, run func(f findings) turn) (costs, error) {
	c := costs{&p.s.rows, findings{}}
	return c, p.s.inTurns(ctx, run(c.found))
}

// later takes checkpoints, and adds the figures of those after the first to f.
func later(n int, f findings) onMeter {
	return func(ctx context.Context, m *metered) error {
		readings, err := m.checkpoints(ctx, n)
		if err != nil {
			return err
		}
		return m.conclude(ctx, f, readings...)
	}
}

func (p costPart) onNode(ctx context.Context, j stepJob, checkpoints int) (costs, error) {
	return p.measure(ctx, func(f findings) turn { return j.inBatch(p.s.Lam, later(checkpoints, f)) })
}

// onNodes has no spare. Each node holds the other's replica.
func (p costPart) onNodes(ctx context.Context, j stepJob) (costs, error) {
	return p.measure(ctx, func(f findings) turn {
		return j.inCluster(stepCluster{lam: p.s.Lam}, func(ctx context.Context, m *metered, _ *Cluster) error {
			return later(laterInCluster, f)(ctx, m)
		})
	})
}

// known is the length of the disturbances by which the meter is calibrated.
const known = 500 * time.Millisecond

// stopped does something while the ranks are stopped.
func (m *metered) stopped(do func() error) error {
	signal := func(sig syscall.Signal) (err error) {
		for _, pid := range m.ranks {
			err = errors.Join(err, syscall.Kill(pid, sig))
		}
		return err
	}
	return errors.Join(signal(syscall.SIGSTOP), do(), signal(syscall.SIGCONT))
}

// burn uses so much processor time. The caller is locked to its thread.
func burn(d time.Duration) error {
	var began, now unix.Timespec
	err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &began)
	for err == nil && now.Nano()-began.Nano() < d.Nanoseconds() {
		err = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now)
	}
	return err
}

// calibrate shows what the meter makes of known disturbances, and of the plainest way to take a checkpoint.
func (p costPart) calibrate(ctx context.Context, mb int) error {
	disturbances := []struct {
		title string
		do    onMeter
	}{
		{"work lost to nothing", func(ctx context.Context, m *metered) error { return m.rest(ctx, 4*known) }},
		{"work lost to a stop of 0.5 s", func(ctx context.Context, m *metered) error {
			return m.stopped(func() error { return pause(ctx, known) })
		}},
		{"work lost to another process's 0.5 CPU s", func(context.Context, *metered) error { return burn(known) }},
		{fmt.Sprintf("work lost to freezing and writing 2 x %d MB", mb), func(ctx context.Context, m *metered) error {
			return m.stopped(func() error { return dd(ctx, filepath.Join(m.dir, "image"), stepRanks*mb, true) })
		}},
	}
	f := findings{}
	err := p.s.inTurns(ctx, p.job(mb, 100).plainly(func(ctx context.Context, m *metered) error {
		var readings []reading
		for _, d := range disturbances {
			r, err := m.measure(ctx, func(ctx context.Context) error { return d.do(ctx, m) })
			if err != nil {
				return err
			}
			readings = append(readings, r)
		}
		all, err := m.finish(ctx)
		if err != nil {
			return err
		}
		figures, err := m.evaluate(all, readings...)
		for i, lost := range figures[lostWork].Values {
			f.add(disturbances[i].title, lost)
		}
		f.add(calmStep, figures[calmStep].Median)
		return err
	}))
	if err != nil {
		return err
	}
	p.s.add("a calm step of the meter", "ms", f[calmStep], "on a quiet machine, little more than 1")
	for _, d := range disturbances {
		p.s.add(d.title, "s", f[d.title], "")
	}
	return nil
}

func (p costPart) node(ctx context.Context, mb int) error {
	c, err := p.onNode(ctx, p.job(mb, 100), laterOnNode)
	if err == nil {
		c.rewriting(fmt.Sprintf("on one node, 2 x %d MB", mb))
	}
	return err
}

// cluster also looks at the memory that lampause holds beside a job without checkpoints.
func (p costPart) cluster(ctx context.Context, mb int) error {
	j := p.job(mb, 100)
	c, err := p.onNodes(ctx, j)
	if err != nil {
		return err
	}
	c.rewriting(fmt.Sprintf("in a cluster, 2 x %d MB", mb))
	c, err = p.measure(ctx, func(f findings) turn {
		return j.inCluster(stepCluster{lam: p.s.Lam, flags: []string{"--ckpt-interval", "off"}}, func(ctx context.Context, m *metered, _ *Cluster) error {
			r, err := m.measure(ctx, func(ctx context.Context) error { return m.rest(ctx, 2*time.Second) })
			if err != nil {
				return err
			}
			return m.conclude(ctx, f, r)
		})
	})
	if err == nil {
		c.copies(fmt.Sprintf("with checkpoints off, 2 x %d MB", mb), 0)
	}
	return err
}

// few measures jobs that change little of their memory.
func (p costPart) few(ctx context.Context, mb int) error {
	j, what := p.job(mb, fewPercent), fmt.Sprintf("%d %% of %d MB changing", fewPercent, mb)
	c, err := p.onNode(ctx, j, laterOnNode)
	if err != nil {
		return err
	}
	c.times("at " + what + ", one node")
	if c, err = p.onNodes(ctx, j); err != nil {
		return err
	}
	c.times("at " + what + ", cluster")
	c, err = p.measure(ctx, func(f findings) turn {
		return p.s.churning(rollbackLoad(mb, fewPercent), func(ctx context.Context, j *churning) error {
			if err := j.protect(ctx); err != nil { // the rollback is to a later checkpoint
				return err
			}
			bill, err := j.rollBack(ctx)
			if err == nil {
				f.add("rollback", bill["rollback"])
			}
			return err
		})
	})
	if err == nil {
		c.add("rollback at "+what, "ms", c.found["rollback"], "as lam job reports it")
	}
	return err
}

// Of the part "cost-idle".
const (
	idleRankMB = 20
	idleWatch  = 5 * time.Second
)

// idle counts what lampause does for ranks of Open MPI that sleep.
func (p costPart) idle(ctx context.Context, _ int) error {
	dir := p.s.path("openmpi")
	if err := cmp.Or(os.MkdirAll(dir, 0o700), OpenMPI("").Build(ctx, dir, step)); err != nil {
		return err
	}
	j := stepJob{program: filepath.Join(dir, step), mb: idleRankMB}
	c, err := p.measure(ctx, func(f findings) turn {
		return j.inCluster(stepCluster{lam: p.s.Lam, spares: 1}, func(ctx context.Context, m *metered, _ *Cluster) error {
			readings, err := m.checkpoints(ctx, laterInCluster)
			if err != nil {
				return err
			}
			rate, err := m.wakeUpRate(ctx, m.roots[:stepRanks])
			if err != nil {
				return err
			}
			f.add("wake-ups", rate)
			return m.conclude(ctx, f, readings...)
		})
	})
	if err == nil {
		c.bounded("read by a checkpoint of two idle ranks", "MB", megabytesIn, idleReadMB)
		c.bounded("wake-ups of an idle node", "/s", "wake-ups", wakeUpsBar)
	}
	return err
}

// wakeUpRate watches some nodes, and returns the wake-ups per second of the one that has the most.
func (m *metered) wakeUpRate(ctx context.Context, nodes []int) (most float64, _ error) {
	var before []map[int]int64
	for _, root := range nodes {
		before = append(before, m.wakeUps(root))
	}
	began := time.Now()
	err := m.rest(ctx, idleWatch)
	for i, root := range nodes {
		var sum int64
		for thread, n := range m.wakeUps(root) {
			sum += n - before[i][thread]
		}
		most = max(most, float64(sum)/time.Since(began).Seconds())
	}
	return most, err
}

func (p costPart) growth(ctx context.Context, mb int) error {
	c, err := p.onNode(ctx, p.job(mb, 100), 1)
	if err == nil {
		c.times(fmt.Sprintf("at 2 x %d MB, one node", mb))
	}
	return err
}

// rivals compares lam batch with other checkpointers, for one process of two threads.
func (p costPart) rivals(ctx context.Context, mb int) error {
	s, j := p.s, stepJob{p.s.path(threads), mb, 100}
	ours, theirs := findings{}, map[string]findings{}
	turns := []turn{j.inBatch(s.Lam, later(laterOnNode, ours))}
	for _, c := range rivals() {
		theirs[c.name] = findings{}
		turns = append(turns, s.ifItRuns(c, j.under(c, later(laterOnNode, theirs[c.name]))))
	}
	if err := s.inTurns(ctx, turns...); err != nil {
		return err
	}
	for _, row := range []struct{ title, finding string }{{"work lost by", lostWork}, {"stall of", longestStep}} {
		s.add(fmt.Sprintf("%s two threads of %d MB each", row.title, mb), "s", ours[row.finding], meterNote(ours))
		for _, c := range rivals() {
			s.rival(c.name, ours[row.finding], theirs[c.name][row.finding], 0, meterNote(theirs[c.name]))
		}
	}
	return nil
}

// move drains a node of a job that has a checkpoint and a warm spare.
func (p costPart) move(ctx context.Context, mb int) error {
	drained := func(percent int, f findings) turn {
		return p.job(mb, percent).inCluster(stepCluster{lam: p.s.Lam, spares: 1, warm: true, flags: []string{"--ckpt-interval", "off"}},
			func(ctx context.Context, m *metered, c *Cluster) error {
				if _, err := m.measure(ctx, m.checkpoint); err != nil {
					return err
				}
				jobs, err := c.client.Jobs(ctx)
				if err != nil || len(jobs) != 1 {
					return errors.Join(err, fmt.Errorf("%d jobs, want one", len(jobs)))
				}
				r, err := m.measure(ctx, func(ctx context.Context) error {
					return cmp.Or(c.moveOff(ctx, jobs[0].Job, jobs[0].Placement[stepRanks-1].Node), m.findRanks())
				})
				if err != nil {
					return err
				}
				return m.conclude(ctx, f, r)
			})
	}
	few, all := findings{}, findings{}
	if err := p.s.inTurns(ctx, drained(fewPercent, few), drained(100, all)); err != nil {
		return err
	}
	p.s.add(fmt.Sprintf("work lost to a move of %d MB, %d %% changing", mb, fewPercent), "s", few[lostWork], meterNote(few))
	p.s.add(fmt.Sprintf("work lost to a move of %d MB, all changing", mb), "s", all[lostWork], meterNote(all))
	return nil
}
