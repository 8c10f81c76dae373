package story

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

const (
	// theJob is the number of the first job of a cluster, and every life has its own.
	theJob job.ID = 1
	// stepLimit bounds the wait for a restart, a recovery, or a checkpoint that is due.
	stepLimit = 5 * time.Minute
	// glance is the time between two questions while the job is about to change its state.
	glance = 20 * time.Millisecond
)

// errEnded says that the launcher has ended before what was waited for.
var errEnded = errors.New("the job has ended")

// life is one job under lampause, over all its runs.
type life struct {
	*teller
	home, work string         // of the cluster, and of the program
	cluster    *bench.Cluster // nil before the first boot
	launcher   *bench.Run     // of the present run
	began      time.Time
	epoch      job.Epoch // the newest that is in lane
	lane       Lane
	events     []Event
}

// protected runs the program under lampause, on a cluster of its own, until it has ended
// by itself, and keeps its result. It returns the events of p that occurred before the job ended.
func (t *teller) protected(ctx context.Context, p plan) (Lane, []Event, error) {
	l := &life{teller: t, home: filepath.Join(t.dir, "c"), work: filepath.Join(t.dir, "work"), began: time.Now()}
	defer l.clear(ctx)
	if err := os.Mkdir(l.work, 0o700); err != nil {
		return Lane{}, nil, fmt.Errorf("story: %w", err)
	}
	err := l.live(ctx, p)
	if errors.Is(err, errEnded) {
		l.run().End, err = finish(l.launcher, l.began)
	}
	if err != nil {
		return Lane{}, nil, fmt.Errorf("under lampause (`lam doctor` tells what this machine lacks): %w", err)
	}
	l.run().Leaving = l.run().End
	return l.lane, l.events, t.keep(LampauseFile, l.work)
}

// clear ends and removes what a life has made, also when ctx has ended.
func (l *life) clear(ctx context.Context) {
	if l.launcher != nil {
		l.launcher.Stop()
	}
	if l.cluster != nil {
		_ = l.cluster.Halt(ctx) // there is none while the job is in the queue
	}
	_ = os.RemoveAll(l.home)
	_ = os.RemoveAll(l.work)
}

// live plays the batch system. It returns errEnded at the end of the job.
func (l *life) live(ctx context.Context, p plan) error {
	if err := l.enter(ctx); err != nil {
		return err
	}
	for _, b := range p.blows {
		err := l.compute(ctx, b.after)
		if err == nil && b.kind == PowerOff {
			err = l.powerOff(ctx)
		} else if err == nil {
			err = l.requeue(ctx, b.kind, p.queue)
		}
		if err != nil {
			return err
		}
	}
	return l.compute(ctx, math.MaxInt64)
}

func (l *life) now() float64 { return time.Since(l.began).Seconds() }
func (l *life) run() *Run    { return &l.lane.Runs[len(l.lane.Runs)-1] }

// enter begins a run: it boots a cluster and starts the job, or restarts it from its images.
func (l *life) enter(ctx context.Context) (err error) {
	l.lane.Runs = append(l.lane.Runs, Run{Begin: l.now()})
	first := l.cluster == nil
	words := []string{l.Lam, "restart", theJob.String(), "--attach"}
	whole := context.WithoutCancel(ctx) // a boot that is killed halfway could not be halted
	if first {
		l.cluster, err = bench.Boot(whole, bench.BootOptions{Lam: l.Lam, Dir: l.home, Nodes: max(2, l.Ranks), Spares: 1, Slots: 1})
		words = slices.Concat([]string{
			l.Lam, "run", "-n", strconv.Itoa(l.Ranks), "-ppn", "1", "--stdin", "none", "--on-failure", "pause",
			"--ckpt-interval", l.Interval.String(),
		}, l.Command)
	} else {
		err = l.cluster.Boot(whole)
	}
	if err != nil {
		return err
	}
	l.run().Going = l.now()
	launcher, err := bench.StartIn(ctx, l.work, l.cluster.Env(), words...)
	if err != nil {
		return err
	}
	l.launcher = launcher
	if first { // the start of the program counts as work, as in the plain job
		return nil
	}
	_, err = l.await(ctx, "the restart", func(d control.JobDetail) bool { return d.State == job.Running || d.State == job.Checkpointing })
	if err == nil {
		l.run().Going = l.now()
	}
	return err
}

// compute lets the job run for d, and on until it has a checkpoint, if it has none yet.
// It looks seldom, as it takes the processors from the ranks.
func (l *life) compute(ctx context.Context, d time.Duration) error {
	for from := time.Now(); time.Since(from) < d; {
		if err := l.launcher.RunFor(ctx, min(l.Interval/2, d-time.Since(from))); err != nil {
			return err
		}
		if l.launcher.Over() {
			return errEnded
		}
		_, _ = l.look(ctx) // what is missed now is seen the next time
	}
	_, err := l.await(ctx, "a checkpoint", func(d control.JobDetail) bool { return d.Epoch > 0 && !d.State.Final() })
	return err
}

// requeue takes the nodes away as a batch system does: the job is warned and saves itself,
// and the event is the moment at which it has left.
func (l *life) requeue(ctx context.Context, kind Kind, queue time.Duration) error {
	l.run().Leaving = l.now()
	// A job that is about to end cannot be checkpointed, and need not be.
	_, err := l.await(ctx, "lam vacate", func(d control.JobDetail) bool {
		return d.State.Final() || l.cluster.Client().Do(ctx, theJob, control.Vacate) == nil
	})
	if err != nil && !errors.Is(err, errEnded) {
		return err
	}
	if err := l.launcher.RunFor(ctx, stepLimit); err != nil {
		return err
	}
	l.launcher.Stop()
	if d, err := l.look(ctx); err != nil {
		return err
	} else if d.ExitCode == nil || *d.ExitCode != job.ExitCheckpoint {
		return errEnded
	}
	if err := l.cluster.Halt(ctx); err != nil {
		return err
	}
	r := l.run()
	r.End = l.now()
	l.events = append(l.events, Event{kind, r.End})
	l.Say("  %s: saved and gone in %s", kind, Clock(r.End-r.Leaving))
	if !wait.Sleep(ctx, queue) {
		return context.Cause(ctx)
	}
	return l.enter(ctx)
}

// powerOff fails the node of the last rank, and waits until the job goes on.
func (l *life) powerOff(ctx context.Context) error {
	var off float64
	limited, cancel := context.WithTimeout(ctx, stepLimit+l.Interval)
	defer cancel()
	loss, err := l.cluster.LoseNode(limited, theJob, func(pods []job.PodPlacement) job.NodeID {
		off = l.now()
		return pods[len(pods)-1].Node
	}, l.cluster.Fail)
	if errors.Is(err, bench.ErrNoRecovery) { // the launcher tells how the job ended
		_, err = l.await(ctx, "the end of the launcher", func(control.JobDetail) bool { return false })
	}
	if err != nil {
		return err
	}
	r := l.run()
	r.Pause = &Pause{Back: r.Going, Off: off, On: loss.Done.Sub(l.began).Seconds()}
	if ms, ok := loss.Bill["lost_work"]; ok { // not reported for the epoch of an earlier cluster
		r.Pause.Back = max(r.Going, off-ms/1000)
	}
	l.events = append(l.events, Event{PowerOff, off})
	l.Say("  %s of %s: the job goes on after %s, %s of work are lost", PowerOff, loss.Node, Clock(r.Pause.On-off), Clock(off-r.Pause.Back))
	return nil
}

// await asks about the job until the answer is good.
func (l *life) await(ctx context.Context, what string, good func(control.JobDetail) bool) (control.JobDetail, error) {
	for end := time.Now().Add(stepLimit + l.Interval); ; {
		over := l.launcher.Over()
		d, err := l.look(ctx) // fails until the cluster knows the job
		switch {
		case err == nil && good(d):
			return d, nil
		case over:
			return d, errEnded
		case time.Now().After(end):
			return d, errors.Join(fmt.Errorf("waited in vain for %s: the job is %s %s", what, d.State, d.Exposed), err)
		}
		if err := l.launcher.RunFor(ctx, glance); err != nil {
			return d, err
		}
	}
}

// look asks about the job, and notes its new checkpoints with what they take.
func (l *life) look(ctx context.Context) (control.JobDetail, error) {
	d, err := l.cluster.Client().Job(ctx, theJob)
	price := &l.story.Price
	for _, e := range d.Epochs {
		if e.Epoch > l.epoch {
			l.epoch = e.Epoch
			l.lane.Checkpoints = append(l.lane.Checkpoints, e.Time.Sub(l.began).Seconds())
			price.Memory, price.Disk = max(price.Memory, e.Copies), max(price.Disk, diskOfJobs(l.home))
		}
	}
	return d, err
}

// diskOfJobs returns the bytes that the nodes of the cluster in home keep of jobs, as du
// counts them: epochs share files.
func diskOfJobs(home string) (size int64) {
	seen := map[uint64]bool{}
	// Files come and go meanwhile; those that are gone take no room.
	_ = fs.WalkDir(os.DirFS(home), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.Contains(path, "/jobs/") {
			return nil
		}
		var st syscall.Stat_t
		if syscall.Lstat(filepath.Join(home, path), &st) == nil && !seen[st.Ino] {
			seen[st.Ino] = true
			size += st.Blocks * 512
		}
		return nil
	})
	return size
}
