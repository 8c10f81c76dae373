package bench

// The meter on the job that a user gets: lam sbatch on two nodes, with default settings.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
)

// These parts run only if they are named.
const (
	defaultPart  = "default"
	wholeJobPart = "cost-job"
)

// wholeJobBar is the target of wholeJobPart, a ratio to sbatch.
const wholeJobBar = 1.02

// sbatchPart measures defaultPart and wholeJobPart.
type sbatchPart struct{ s *speed }

// submittedSteps is a stepJob in a batch job.
type submittedSteps struct {
	*metered
	job batchJob
	at  site
}

// statusWord begins the last line of the script's output, before its exit status.
const statusWord = "\nstatus "

// submit makes a turn of what is done to a job on so many nodes, once it has its memory and is quiet. The job's ranks
// use two of the nodes.
func (p sbatchPart) submit(at site, mb, nodes int, sbatch []string, do func(context.Context, *submittedSteps) error) turn {
	steps := stepJob{at.path(step), mb, 100}
	options := append(allocation(nodes, p.s.CostTime+turnLimit), fmt.Sprintf("--mem=%dM", 2*mb+900))
	return func(ctx context.Context, dir string) error {
		mpiexec, err := MPICH().launcher(ctx)
		if err != nil {
			return err
		}
		script := fmt.Sprintf("%s%s -n %d %s\nprintf '%s%%d\n' $?", overTCP, mpiexec, stepRanks, strings.Join(steps.words(".."), " "), statusWord)
		return at.submitted(slices.Concat(sbatch, options), script, func(ctx context.Context, j batchJob) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			b := &submittedSteps{&metered{stepJob: steps, dir: j.dir, roots: at.nodes.Inits()}, j, at}
			b.connect(ctx)
			if err := b.awaitMemory(ctx, func() string { return string(j.output()) }); err != nil {
				return err
			}
			if err := do(ctx, b); err != nil {
				return err
			}
			_, err := b.job.await(ctx, time.Second/2, nil)
			return err
		})(ctx, dir)
	}
}

// connect gives the meter its commands for the job. The end is read from the output, as squeue would take a core from
// the ranks.
func (b *submittedSteps) connect(ctx context.Context) {
	ended, output := make(chan struct{}), b.job.output
	go func() {
		defer close(ended)
		for !strings.Contains(string(output()), statusWord) && wait.Sleep(ctx, time.Second/2) {
		}
	}()
	b.ended = ended
	b.outcome = func() (Outcome, error) {
		text, status, _ := strings.Cut(string(output()), statusWord)
		o := Outcome{Stdout: text, Stderr: text}
		_, err := fmt.Sscan(status, &o.Code)
		return o, err
	}
	b.checkpoint = func(ctx context.Context) error {
		_, err := b.job.ask(ctx, b.at.lam, "checkpoint", b.job.id)
		return err
	}
	b.account = accountOf(func(ctx context.Context) (string, error) {
		return b.job.ask(ctx, b.at.lam, "jobs", "--batch", "-o", "json")
	})
}

// secondsUntilStep returns how long after t the ranks ended their next step that counts.
func (ts ticks) secondsUntilStep(t time.Time) (float64, error) {
	later := ts.after(t)
	if len(later) == 0 {
		return 0, fmt.Errorf("the program has no step after %s", t.Format(time.StampMilli))
	}
	return later[0].at.Sub(t).Seconds(), nil
}

// Names of findings, in seconds.
const (
	untilVacated   = "vacate"
	untilResumed   = "resume"
	untilRecovered = "recover"
)

// stopAndResume takes checkpoints, vacates the job and resumes it.
func (b *submittedSteps) stopAndResume(ctx context.Context, f findings) error {
	readings, err := b.checkpoints(ctx, laterOnNode)
	if err != nil {
		return err
	}
	began := time.Now()
	if _, err := b.job.ask(ctx, b.at.lam, "vacate", b.job.id); err != nil {
		return err
	}
	f.add(untilVacated, time.Since(began).Seconds())
	if _, err := b.job.await(ctx, time.Second/2, nil); err != nil {
		return err
	}
	began = time.Now()
	if b.job.id, err = b.job.ask(ctx, b.at.lam, "resume", b.job.id, "--parsable"); err != nil {
		return err
	}
	all, err := b.finish(ctx)
	if err != nil {
		return err
	}
	seconds, err := all.secondsUntilStep(began)
	f.add(untilResumed, seconds)
	return errors.Join(err, b.addFigures(f, all, readings...))
}

// loseNode powers off the node of the second rank, once the job has a checkpoint and is quiet.
func (b *submittedSteps) loseNode(ctx context.Context, f findings) error {
	if _, err := b.measure(ctx, b.checkpoint); err != nil {
		return err
	}
	began := time.Now()
	defer b.at.nodes.PowerOff()()
	all, err := b.finish(ctx)
	if err != nil {
		return err
	}
	seconds, err := all.secondsUntilStep(began)
	f.add(untilRecovered, seconds)
	return err
}

// disturbances measures a checkpoint, a stop with its restart, and the loss of a node.
func (p sbatchPart) disturbances(ctx context.Context, mb int) error {
	s, f, where := p.s, findings{}, fmt.Sprintf("under lam sbatch, 2 x %d MB", mb)
	return s.onNodes("work lost "+where, func(at site) error {
		if err := Build(ctx, at.dir, step); err != nil {
			return err
		}
		if err := s.inTurns(ctx, p.submit(at, mb, 2, []string{at.lam, "sbatch"}, func(ctx context.Context, b *submittedSteps) error {
			return b.stopAndResume(ctx, f)
		}), p.submit(at, mb, 3, []string{at.lam, "sbatch", "--lam-spares=1"}, func(ctx context.Context, b *submittedSteps) error {
			return b.loseNode(ctx, f)
		})); err != nil {
			return err
		}
		s.add("work lost "+where, "s", f[lostWork], meterNote(f))
		s.add("  stall", "s", f[longestStep], "")
		s.add("  copies held", "", f[copiesHeld], "")
		s.add("  lam vacate", "s", f[untilVacated], "until the job has left the queue")
		s.add("  lam resume", "s", f[untilResumed], "until the ranks compute, with an empty queue")
		s.add("  power-off", "s", f[untilRecovered], "until the ranks compute, with --lam-spares=1")
		return nil
	})
}

// meanStep lets the job run for a while, ends it, and returns the milliseconds that a step has taken on average.
// It calls last just before the end.
func (b *submittedSteps) meanStep(ctx context.Context, d time.Duration, last func() error) (float64, error) {
	began := time.Now()
	if err := b.rest(ctx, d); err != nil {
		return 0, err
	}
	whole := period{began, time.Now()}
	if err := errors.Join(b.rest(ctx, paceWindow), last()); err != nil {
		return 0, err
	}
	all, err := b.finish(ctx)
	if err == nil {
		all, err = all.around(whole)
	}
	if err != nil {
		return 0, err
	}
	return 1000 * all.lost(0) / float64(all.last().step-all[0].step), nil
}

// wholeJob compares the pace of a job, with all its periodic checkpoints, with that under sbatch. That pace is steady,
// so a tenth of the time is enough for it. There is one round, unless more are asked for.
func (p sbatchPart) wholeJob(ctx context.Context, mb int) error {
	s, title := p.s, fmt.Sprintf("a step of 2 x %d MB under lam sbatch, over %v", mb, p.s.CostTime)
	return s.onNodes(title, func(at site) error {
		var ours, plain Sample
		bar, note := wholeJobBar, ""
		reference := p.submit(at, mb, 2, []string{"sbatch"}, func(ctx context.Context, b *submittedSteps) error {
			mean, err := b.meanStep(ctx, s.CostTime/10, func() error { return nil })
			plain.Add(mean)
			return err
		})
		protected := p.submit(at, mb, 2, []string{at.lam, "sbatch"}, func(ctx context.Context, b *submittedSteps) error {
			mean, err := b.meanStep(ctx, s.CostTime, func() error {
				a, err := b.account(ctx)
				if a.epoch == 0 {
					bar, note = 0, "no verdict: the job had no checkpoint"
				}
				return err
			})
			ours.Add(mean)
			return err
		})
		err := Build(ctx, at.dir, step)
		for round := 0; round < s.wholeJobs && err == nil; round++ {
			err = errors.Join(s.take(ctx, reference), s.take(ctx, protected))
		}
		if err == nil {
			s.add(title, "ms", ours, note)
			s.rivalIn("ms", "sbatch", ours, plain, bar, "")
		}
		return err
	})
}
