package bench

// The ways in which a job runs on the meter.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
)

// onMeter is what is done to a job once it has its memory and is quiet.
type onMeter func(context.Context, *metered) error

// turn makes a turn of a job that has only its ranks' cores, so that lampause finds no idle one.
func (j stepJob) turn(run func(ctx context.Context, m *metered, work string) error) turn {
	return onCores(stepRanks, func(ctx context.Context, dir string) error {
		work := filepath.Join(dir, "job")
		if err := os.Mkdir(work, 0o700); err != nil {
			return err
		}
		return run(ctx, &metered{stepJob: j, dir: dir}, work)
	})
}

// follow waits until the job of a launcher has its memory, and does something to it. The job has ended afterwards.
func (m *metered) follow(ctx context.Context, r *Run, do onMeter) error {
	defer func() {
		if m.tell("stop") == nil { // at a signal, lam batch would take a checkpoint first
			_ = r.RunFor(context.WithoutCancel(ctx), 5*time.Second) // that context has no error
		}
		r.Stop()
	}()
	m.roots, m.ended, m.outcome = append(m.roots, r.cmd.Process.Pid), r.ended, r.Wait
	if err := m.awaitMemory(ctx, r.out.String); err != nil {
		return err
	}
	return do(ctx, m)
}

// awaitMemory waits until the job has its memory, which its output tells, and is quiet.
func (m *metered) awaitMemory(ctx context.Context, output func() string) error {
	if err := m.until(ctx, func() bool { return len(parseTicks(output())) > 0 }); err != nil {
		return err
	}
	if err := m.findRanks(); err != nil {
		return err
	}
	_, err := m.settle(ctx)
	return err
}

// launch is follow for a job on one node, whose command stands after some words.
func (m *metered) launch(ctx context.Context, work string, do onMeter, before ...string) error {
	if filepath.Base(m.program) != threads {
		mpiexec, err := MPICH().launcher(ctx)
		if err != nil {
			return err
		}
		before = append(before, mpiexec, "-n", strconv.Itoa(stepRanks))
	}
	r, err := StartIn(ctx, work, (&Cluster{dir: m.dir}).Env(), append(before, m.words(m.dir)...)...)
	if err != nil {
		return err
	}
	return m.follow(ctx, r, do)
}

// plainly runs the job without lampause.
func (j stepJob) plainly(do onMeter) turn {
	return j.turn(func(ctx context.Context, m *metered, work string) error { return m.launch(ctx, work, do) })
}

// inBatch runs the job under lam batch. The program itself requests the checkpoints.
func (j stepJob) inBatch(lam string, do onMeter) turn {
	return j.turn(func(ctx context.Context, m *metered, work string) error {
		images := filepath.Join(work, ".lam")
		var asked int
		m.checkpoint = func(ctx context.Context) error {
			before := commitMarks(images)
			asked++
			if err := m.tell(fmt.Sprint("ask.", asked)); err != nil {
				return err
			}
			return m.until(ctx, func() bool {
				return slices.ContainsFunc(commitMarks(images), func(mark string) bool { return !slices.Contains(before, mark) })
			})
		}
		m.account = accountOf(func(ctx context.Context) (string, error) {
			return (&Cluster{lam: lam, dir: m.dir}).Lam(ctx, "jobs", "--batch", "--lam-dir", images, "-o", "json")
		})
		return m.launch(ctx, work, do, lam, "batch")
	})
}

// accountOf returns metered.account for a batch job. list prints the JSON of lam jobs.
func accountOf(list func(context.Context) (string, error)) func(context.Context) (account, error) {
	var last account
	return func(ctx context.Context) (account, error) {
		listed, err := list(ctx)
		if err != nil {
			return account{}, err
		}
		sum, err := batchAccount(listed)
		grown := account{sum.epoch, sum.cost - last.cost}
		last = sum
		return grown, err
	}
}

// commitMarks lists the files below dir that say that an image is committed. Asking lam jobs again and again
// would cost the ranks time.
func commitMarks(dir string) (all []string) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { // old images vanish meanwhile
		if filepath.Base(path) == "COMMITTED" {
			all = append(all, path)
		}
		return nil
	})
	return all
}

// batchAccount reads the JSON of lam jobs with one batch job. Its cost is the sum since the job's start.
func batchAccount(listed string) (account, error) {
	var jobs []struct {
		Checkpoint struct{ Epoch job.Epoch }
		Cost       time.Duration `json:"cost_ns"`
	}
	if err := json.Unmarshal([]byte(listed), &jobs); err != nil || len(jobs) != 1 {
		return account{}, errors.Join(err, fmt.Errorf("lam jobs lists no single job: %s", oneLine(listed)))
	}
	return account{jobs[0].Checkpoint.Epoch, jobs[0].Cost}, nil
}

// clusterAccount reads the JSON of lam job.
func clusterAccount(shown string) (account, error) {
	var d struct {
		Epoch     job.Epoch
		CostMS    float64   `json:"cost_ms"`
		CostEpoch job.Epoch `json:"cost_epoch"`
	}
	if err := json.Unmarshal([]byte(shown), &d); err != nil {
		return account{}, fmt.Errorf("lam job: %w", err)
	}
	if d.CostEpoch != d.Epoch { // the newest has no estimate yet
		return account{epoch: d.Epoch}, nil
	}
	return account{d.Epoch, time.Duration(d.CostMS * float64(time.Millisecond))}, nil
}

// stepCluster is a local cluster with a node for each rank.
type stepCluster struct {
	lam    string
	spares int
	warm   bool     // the spare is kept warm in any case
	flags  []string // of lam run
}

// inCluster runs the job under lam run, on a new cluster. The first of its roots are the nodes, in their order.
func (j stepJob) inCluster(on stepCluster, do func(context.Context, *metered, *Cluster) error) turn {
	return j.turn(func(ctx context.Context, m *metered, work string) (err error) {
		c, err := Boot(ctx, BootOptions{Lam: on.lam, Dir: m.dir, Nodes: stepRanks, Spares: on.spares, Slots: 1})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, c.Halt(ctx)) }()
		c.warm = on.warm
		held, err := local.Find(ctx, c.dirs())
		if err != nil {
			return err
		}
		for _, n := range held.Nodes {
			m.roots = append(m.roots, n.InitPID)
		}
		r, err := c.Submit(ctx, step, nil, slices.Concat([]string{"-n", strconv.Itoa(stepRanks), "-wdir", work}, on.flags, j.words(m.dir))...)
		if err != nil {
			return err
		}
		m.checkpoint = func(ctx context.Context) error {
			_, err := c.Lam(ctx, "checkpoint", r.ID.String())
			return err
		}
		m.account = func(ctx context.Context) (account, error) {
			shown, err := c.Lam(ctx, "job", r.ID.String(), "-o", "json")
			if err != nil {
				return account{}, err
			}
			return clusterAccount(shown)
		}
		return m.follow(ctx, r, func(ctx context.Context, m *metered) error { return do(ctx, m, c) })
	})
}

// under runs the program threads under another checkpointer.
func (j stepJob) under(c checkpointer, do onMeter) turn {
	return j.turn(func(ctx context.Context, m *metered, _ string) error {
		p, err := c.begin(ctx, m.dir, j.words(m.dir)...)
		defer p.end()
		if err != nil {
			return err
		}
		m.roots, m.ranks, m.ended = []int{p.top.Process.Pid}, []int{p.top.Process.Pid}, p.ended
		m.outcome = func() (Outcome, error) {
			text, err := os.ReadFile(p.output())
			return Outcome{Stdout: string(text), Code: p.top.ProcessState.ExitCode()}, err
		}
		m.checkpoint = func(ctx context.Context) error {
			cmd, err := p.storing(ctx, p.goOn...)
			if err != nil {
				return err
			}
			return p.durably(cmd)
		}
		return do(ctx, m)
	})
}
