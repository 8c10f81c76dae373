package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
)

// onCluster makes a turn of what is done on a new cluster of two nodes and a spare. It has
// one slot a node, unless o says otherwise. Jobs have the empty directory work.
func (s *speed) onCluster(o BootOptions, do func(ctx context.Context, c *Cluster, work string) error) turn {
	return func(ctx context.Context, dir string) error {
		work := filepath.Join(dir, "work")
		if err := os.Mkdir(work, 0o700); err != nil {
			return err
		}
		c, err := Boot(ctx, BootOptions{Lam: s.Lam, Dir: dir, Nodes: 2, Spares: 1, Slots: max(1, o.Slots)})
		if err != nil {
			return err
		}
		return errors.Join(do(ctx, c, work), c.Halt(ctx))
	}
}

// load says how the two ranks of the program churn are run.
type load struct {
	mb, percent int      // memory of a rank, and how much of it changes
	secondMB    int      // memory of the second rank; 0: mb
	flags       []string // of lam run
	program     string   // "": churn
}

// churning is a job of the program churn that has its memory, and takes no checkpoint by itself.
type churning struct {
	*Cluster
	load
	run    *Run
	stored time.Duration // what the checkpoint of protect took
}

// churning makes a turn of what is done to such a job.
func (s *speed) churning(l load, do func(context.Context, *churning) error) turn {
	words := []string{s.path(cmp.Or(l.program, churn)), strconv.Itoa(l.percent), strconv.Itoa(l.mb)}
	if l.secondMB > 0 {
		words = append(words, strconv.Itoa(l.secondMB))
	}
	return s.ticking(l, 2, 1, words, do)
}

// ticking is churning for any program that ticks, and any number of ranks.
func (s *speed) ticking(l load, ranks, perNode int, words []string, do func(context.Context, *churning) error) turn {
	return s.onCluster(BootOptions{Slots: perNode}, func(ctx context.Context, c *Cluster, work string) error {
		r, err := c.Submit(ctx, filepath.Base(words[0]), nil, lamArgs(ranks, perNode, "off", slices.Concat(l.flags, []string{"-wdir", work}, words)...)...)
		if err != nil {
			return err
		}
		j := &churning{Cluster: c, load: l, run: r}
		defer func() { _ = j.run.Kill(ctx) }() // the halt ends it otherwise
		if _, err := j.pass(ctx); err != nil {
			return err
		}
		return do(ctx, j)
	})
}

// stepMB is the memory that a rank rewrites in a step (bench/mpi/churn.c).
const stepMB = 4

// pass waits until the ranks have rewritten all their changing memory from now on, which also checks
// it, and returns all ticks.
func (j *churning) pass(ctx context.Context) (ticks, error) {
	began, steps := time.Now(), int64(j.mb*j.percent/100/stepMB+1)
	for {
		if err := j.run.RunFor(ctx, lookEvery); err != nil {
			return nil, err
		}
		if j.run.Over() {
			o, err := j.run.Wait()
			return nil, errors.Join(err, fmt.Errorf("the job ended with %d: %s", o.Code, o.Stderr))
		}
		all := parseTicks(j.run.out.String())
		if fresh := all.after(began); len(fresh) > 0 && fresh.last().step-fresh[0].step >= steps {
			return all, nil
		}
	}
}

// A spare has settled when it takes at most calmCPU in calmFor.
const (
	calmFor, calmCPU = 400 * time.Millisecond, 20 * time.Millisecond
	settleLimit      = 2 * time.Minute
)

// protect takes a checkpoint, and lets the job settle.
func (j *churning) protect(ctx context.Context) error {
	began := time.Now()
	if _, err := j.Checkpoint(ctx, j.run.ID); err != nil {
		return err
	}
	j.stored = time.Since(began)
	return j.settle(ctx)
}

// settle waits until the job is protected and the spare has done whatever it does with new images, as
// it has for most of an interval. Then the ranks change their memory.
func (j *churning) settle(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, settleLimit,
		fmt.Errorf("%v after a checkpoint, the job is not protected or the spare is still busy", settleLimit))
	defer cancel()
	held, err := local.Find(ctx, j.dirs())
	if err != nil {
		return err
	}
	spare := held.Nodes[len(held.Nodes)-1].InitPID
	for {
		before := cpuBelow(spare)
		if err := pause(ctx, calmFor); err != nil {
			return err
		}
		d, err := j.client.Job(ctx, j.run.ID)
		if err != nil {
			return err
		}
		if d.Protected == "YES" && cpuBelow(spare)-before <= calmCPU {
			_, err = j.pass(ctx)
			return err
		}
	}
}

// follower chooses a node with a rank that does not lead the cluster.
func (j *churning) follower(ctx context.Context) (job.NodeID, error) {
	d, err := j.client.Job(ctx, j.run.ID)
	if err != nil {
		return "", err
	}
	nodes, err := j.client.Nodes(ctx)
	n, _ := victim(d.Placement, nodes, 0)
	return n, err
}

// nodeOf returns the node of a rank.
func (j *churning) nodeOf(ctx context.Context, rank job.Rank) (job.NodeID, error) {
	d, err := j.client.Job(ctx, j.run.ID)
	for _, p := range d.Placement {
		if slices.Contains(p.Ranks, rank) {
			return p.Node, nil
		}
	}
	return "", errors.Join(err, fmt.Errorf("rank %d has no node", rank))
}

// lose powers a node off. It returns the bill of the recovery, and for how long the program stood still.
func (j *churning) lose(ctx context.Context, n job.NodeID) (bill map[string]float64, stood time.Duration, err error) {
	began := time.Now()
	l, err := j.LoseNode(ctx, j.run.ID, func([]job.PodPlacement) job.NodeID { return n }, j.Fail)
	if err != nil {
		return nil, 0, err
	}
	all, err := j.pass(ctx)
	_, stood = all.pauses(began)
	return l.Bill, stood, err
}

// drain has the rank of a node move, and returns how long the command took and all ticks.
func (j *churning) drain(ctx context.Context, n job.NodeID) (took time.Duration, all ticks, err error) {
	began := time.Now()
	if err := j.moveOff(ctx, j.run.ID, n); err != nil {
		return 0, nil, err
	}
	took = time.Since(began)
	all, err = j.pass(ctx)
	return took, all, err
}

// moveOff runs lam drain, and sees that a job has left the node.
func (c *Cluster) moveOff(ctx context.Context, id job.ID, n job.NodeID) error {
	if _, err := c.Lam(ctx, "drain", string(n)); err != nil {
		return err
	}
	d, err := c.client.Job(ctx, id)
	if err == nil && slices.Contains(d.Nodes, n) {
		return fmt.Errorf("lam drain has returned, but the job is still on %s", n)
	}
	return err
}

// timedCheckpoint takes a checkpoint, and returns how long that took and all ticks.
func (j *churning) timedCheckpoint(ctx context.Context) (done control.Checkpointed, took time.Duration, all ticks, err error) {
	began := time.Now()
	if done, err = j.Checkpoint(ctx, j.run.ID); err != nil {
		return done, 0, nil, err
	}
	took = time.Since(began)
	all, err = j.pass(ctx)
	return done, took, all, err
}
