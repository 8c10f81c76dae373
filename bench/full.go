package bench

// The parts of FullParts that measure jobs on a local cluster.

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/control"
)

// FullParts names the parts of a Suite that measure what matters on a large node. They run after
// SpeedParts, in this order. The part "full" is all of them, and "durable". "lost" stands for "cost-cluster", and
// runs with the other parts of "cost".
const FullParts = "inplace srun wide idle crowd huge lost serial"

// fullParts is FullParts without that other name.
const fullParts = "inplace srun wide idle crowd huge serial"

// LAMMPSPart is the part that runs last, and only if it is named.
const LAMMPSPart = "lammps"

// namedParts run only if they are named.
const namedParts = "resumed " + defaultPart + " " + wholeJobPart + " " + LAMMPSPart

const sizedParts = SpeedParts + " " + fullParts + " " + networkParts + " " + costParts + " " + namedParts

// Targets of FullParts and LAMMPSPart: ratios, unless they have a unit.
const (
	inPlaceBar  = 1.0
	srunBar     = 1.5
	idleMB      = 1.0
	hugePercent = 90.0
	lammpsBar   = 1.02
)

// findings are samples by name.
type findings map[string]Sample

func (f findings) add(name string, v float64) { f[name] = Summarize(append(f[name].Values, v)) }

// oneLine makes a reason fit into a cell of the table.
func oneLine(why any) string {
	return strings.ReplaceAll(strings.Join(strings.Fields(fmt.Sprint(why)), " "), "|", "/")
}

// talking makes a turn of what is done to a job of the program wide or linked, with Open MPI. Its ranks
// have l.mb each, and are all connected.
func (s *speed) talking(l load, nodes, perNode int, do func(context.Context, *churning) error) turn {
	return s.ticking(l, nodes*perNode, perNode, []string{s.path(l.program), strconv.Itoa(l.mb)}, do)
}

// committed runs lam checkpoint, and returns the event of the commit.
func (j *churning) committed(ctx context.Context) (control.Event, error) {
	after, err := j.LastEvent(ctx)
	if err == nil {
		_, err = j.Lam(ctx, "checkpoint", j.run.ID.String())
	}
	if err != nil {
		return control.Event{}, err
	}
	return j.AwaitEvent(ctx, after, func(e control.Event) bool { return e.Event == "checkpoint.committed" })
}

// third takes three checkpoints, and returns the event of the last, which is like all later ones: the first two
// each fill one of the two copies of memory.
func (j *churning) third(ctx context.Context) (control.Event, error) {
	for range 2 {
		if err := j.protect(ctx); err != nil {
			return control.Event{}, err
		}
	}
	return j.committed(ctx)
}

// restarted stops the job and starts it from its images. It returns the bill.
func (j *churning) restarted(ctx context.Context) (map[string]float64, error) {
	if err := j.Vacate(ctx, j.run.ID, j.run); err != nil {
		return nil, err
	}
	return j.resume(ctx)
}

// resume starts the stopped job from its images. It returns the bill.
func (j *churning) resume(ctx context.Context) (map[string]float64, error) {
	after, err := j.LastEvent(ctx)
	if err == nil {
		_, err = j.Restart(ctx, j.run.ID)
	}
	if err != nil {
		return nil, err
	}
	e, err := j.AwaitEvent(ctx, after, func(e control.Event) bool { return e.Event == "recovery.done" })
	if err != nil {
		return nil, err
	}
	r, err := j.Attach(ctx, j.run.ID)
	if err != nil {
		return nil, err
	}
	r.ID, r.client, j.run = j.run.ID, j.client, r
	_, err = j.pass(ctx)
	return phases(e), err
}

// wide times a checkpoint and a recovery of many ranks.
func (s *speed) wide(ctx context.Context, _ int) error {
	if err := OpenMPI("").Build(ctx, s.dir, wide); err != nil {
		return err
	}
	f := findings{}
	err := s.inTurns(ctx, s.talking(load{program: wide, mb: 2}, 2, s.PerNode, func(ctx context.Context, j *churning) error {
		e, err := j.third(ctx)
		if err != nil {
			return err
		}
		f.add("stall", phases(e)["stall"]/1000)
		f.add("write", phases(e)["write"]/1000)
		if err := j.settle(ctx); err != nil {
			return err
		}
		n, err := j.follower(ctx)
		if err != nil {
			return err
		}
		bill, _, err := j.lose(ctx, n)
		if err == nil {
			f.add("recovery", bill["total"]/1000)
		}
		return err
	}))
	if err != nil {
		return err
	}
	s.add(fmt.Sprintf("stall of 2 x %d ranks that all talk", s.PerNode), "s", f["stall"], "as lam events reports it")
	s.add("writing their images and replicas", "s", f["write"], "")
	s.add("their recovery", "s", f["recovery"], "without detection")
	return nil
}

// idle measures what a later checkpoint writes of a rank that has many relocated pages, and changes next to nothing.
func (s *speed) idle(ctx context.Context, _ int) error {
	if err := OpenMPI("").Build(ctx, s.dir, linked); err != nil {
		return err
	}
	const perNode = 4 // so that the launcher counts for little
	f := findings{}
	err := s.inTurns(ctx, s.talking(load{program: linked, mb: 2}, 2, perNode, func(ctx context.Context, j *churning) error {
		e, err := j.third(ctx)
		if err != nil {
			return err
		}
		written, ok := e.Data["new_bytes"].(float64)
		if !ok {
			return fmt.Errorf("no new_bytes in %v", e.Data)
		}
		f.add("written", written/megabyte/(2*perNode))
		return nil
	}))
	if err != nil {
		return err
	}
	s.judge("written by an epoch of an idle rank", "MB", f["written"], idleMB, fmt.Sprintf("<= %g", idleMB), "with 14 MB of relocated pages")
	return nil
}

// crowd counts what goes wrong in ten checkpoints of twice the ranks, with a loss after every third. It has one round.
func (s *speed) crowd(ctx context.Context, _ int) error {
	if err := OpenMPI("").Build(ctx, s.dir, wide); err != nil {
		return err
	}
	return s.take(ctx, s.talking(load{program: wide, mb: 2}, 2, 2*s.PerNode, func(ctx context.Context, j *churning) error {
		var stalls, recoveries Sample
		var failed error
		for i := 1; i <= inARow && failed == nil; i++ {
			e, err := j.committed(ctx)
			if err != nil { // the events tell why
				continue
			}
			if stalls.Add(phases(e)["stall"] / 1000); i%3 == 0 {
				failed = j.loseAndRevive(ctx, &recoveries)
			}
		}
		abandoned, err := j.eventsAfter(ctx, 0, "checkpoint.abandoned")
		begun, unread := j.eventsAfter(ctx, 0, "recovery.begun")
		done, unheard := j.eventsAfter(ctx, 0, "recovery.done")
		if err := errors.Join(err, unread, unheard); err != nil {
			return errors.Join(failed, err)
		}
		count := func(name string, n int, note string) {
			s.judge(name, "", Summarize([]float64{float64(n)}), 0, "none", note)
		}
		note := fmt.Sprintf("%d of %d committed", stalls.N, inARow)
		if len(abandoned) > 0 {
			note += "; the first: " + oneLine(abandoned[0].Data["reason"])
		}
		count(fmt.Sprintf("abandoned checkpoints of 2 x %d ranks", 2*s.PerNode), max(len(abandoned), inARow-stalls.N), note)
		count("  failed attempts at recovery", max(len(begun)-len(done), inARow/3-recoveries.N), fmt.Sprintf("%d of %d losses survived", recoveries.N, inARow/3))
		s.add("  stall", "s", stalls, "")
		s.add("  recovery", "s", recoveries, "without detection")
		return failed
	}))
}

// loseAndRevive powers a node off, and boots it as the next spare. It adds the seconds of the recovery to took.
func (j *churning) loseAndRevive(ctx context.Context, took *Sample) error {
	n, err := j.follower(ctx)
	if err != nil {
		return err
	}
	bill, _, err := j.lose(ctx, n)
	if err != nil {
		return err
	}
	took.Add(bill["total"] / 1000)
	return j.Revive(ctx, n)
}

// hugeKB returns the newest figure of each rank in the lines "huge RANK KILOBYTES".
func hugeKB(output string) map[int]float64 {
	all := map[int]float64{}
	for line := range strings.Lines(output) {
		var rank, kb int
		if _, err := fmt.Sscanf(line, "huge %d %d\n", &rank, &kb); err == nil && strings.HasSuffix(line, "\n") {
			all[rank] = float64(kb)
		}
	}
	return all
}

// hugeShares lets the job run for a second, and returns how many percent of each rank's memory are then in huge pages.
func (j *churning) hugeShares(ctx context.Context) (shares [2]float64, err error) {
	if err := pause(ctx, time.Second); err != nil {
		return shares, err
	}
	for from := len(j.run.out.String()); ; {
		if _, err := j.pass(ctx); err != nil {
			return shares, err
		}
		if kb := hugeKB(j.run.out.String()[from:]); len(kb) == len(shares) {
			for rank := range shares {
				shares[rank] = 100 * kb[rank] / 1024 / float64(j.mb)
			}
			return shares, nil
		}
	}
}

// The moments at which the part "huge" looks.
const (
	atFirst          = "at first"
	afterCheckpoints = "after five checkpoints"
	afterRollback    = "after a rollback"
	onSpare          = "rebuilt on a spare"
	afterRestart     = "after a restart"
)

// followHuge takes one job through these moments. Where both ranks have had the same fate, the worse counts.
func (j *churning) followHuge(ctx context.Context, f findings) error {
	look := func(moment string) error {
		shares, err := j.hugeShares(ctx)
		if err == nil {
			f.add(moment, min(shares[0], shares[1]))
		}
		return err
	}
	if err := look(atFirst); err != nil || f[atFirst].Min < hugePercent {
		return err
	}
	for range 5 {
		if err := j.protect(ctx); err != nil {
			return err
		}
	}
	if err := look(afterCheckpoints); err != nil {
		return err
	}
	n, err := j.nodeOf(ctx, 1)
	if err == nil {
		_, _, err = j.lose(ctx, n)
	}
	if err != nil {
		return err
	}
	shares, err := j.hugeShares(ctx)
	if err != nil {
		return err
	}
	f.add(afterRollback, shares[0])
	f.add(onSpare, shares[1])
	if _, err := j.restarted(ctx); err != nil {
		return err
	}
	return look(afterRestart)
}

// huge measures how much of its huge pages a program keeps.
func (s *speed) huge(ctx context.Context, mb int) error {
	f := findings{}
	err := s.inTurns(ctx, s.churning(load{program: huge, mb: mb, percent: 100}, func(ctx context.Context, j *churning) error {
		return j.followHuge(ctx, f)
	}))
	if err != nil {
		return err
	}
	title := fmt.Sprintf("huge pages in %d MB a rank, %s", mb, atFirst)
	if f[atFirst].Min < hugePercent {
		s.add(title, "%", f[atFirst], "skipped: the kernel gives too few; see /sys/kernel/mm/transparent_hugepage/enabled")
		return nil
	}
	s.add(title, "%", f[atFirst], "")
	for _, moment := range []string{afterCheckpoints, afterRollback, onSpare, afterRestart} {
		row := Row{Name: "  " + moment, Unit: "%", Sample: f[moment], Bar: fmt.Sprintf(">= %g", hugePercent), Verdict: Met}
		if row.Sample.Median < hugePercent {
			row.Verdict = Missed
		}
		s.list = append(s.list, row)
	}
	return nil
}
