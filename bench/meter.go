package bench

// The meter of lost work. It watches the program step (bench/mpi/step.c), whose steps take a fixed time
// unless something holds them up.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// Of the program step.
const (
	stepRanks = 2
	stepPages = 512 // that a rank writes to in a step
	pageBytes = 4096
)

// stepJob says how the program is run.
type stepJob struct {
	program     string // its path
	mb, percent int    // memory of a rank, and how much of it changes; with 0 % the ranks sleep
}

// words is the command of a job whose control files are in dir.
func (j stepJob) words(dir string) []string {
	return []string{j.program, strconv.Itoa(j.mb), strconv.Itoa(j.percent), dir}
}

func (j stepJob) pages() int { return j.mb * (megabyte / pageBytes) }

// metered is a stepJob that runs.
type metered struct {
	stepJob
	dir   string
	roots []int // the ranks and all that serves them are these processes, or below them
	ranks []int

	ended   <-chan struct{}
	outcome func() (Outcome, error) // once it has ended

	checkpoint func(context.Context) error            // returns when the image is durable
	account    func(context.Context) (account, error) // nil without lampause

	calm []period // in which nothing was done to the job
}

// account is what lampause says about a job.
type account struct {
	epoch job.Epoch
	cost  time.Duration // its estimate for one checkpoint; 0: it gives none
}

// counts are totals of a job's processes. All but faults are of those that are no ranks.
type counts struct {
	faults int64
	cpu    time.Duration
	read   int64 // bytes, through read(2) and the like
	held   int64 // bytes of anonymous and shared memory
}

// gone reports whether reading /proc has failed because the process has ended.
func gone(err error) bool { return errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH) }

// addHelper adds a process that is no rank. Its time and its reads include the children that it has reaped.
func (c *counts) addHelper(pid int) error {
	cpu, err := procfs.CPUTime(pid)
	if err != nil {
		return err
	}
	status, err := procfs.ReadStatus(pid)
	if err != nil || status.State == 'Z' {
		return err
	}
	io, err := procfs.Read(pid, "io")
	read, _ := procfs.Counter(io, "rchar:")
	c.cpu, c.read, c.held = c.cpu+cpu, c.read+read, c.held+status.RSSAnon+status.RSSShared
	return err
}

// below returns some processes and their descendants.
func below(roots ...int) (all []int) {
	for _, root := range roots {
		pids, _ := procfs.Tree(root) // it has ended
		all = append(all, pids...)
	}
	return all
}

func (m *metered) count() (c counts, _ error) {
	for _, pid := range below(m.roots...) {
		var err error
		if !slices.Contains(m.ranks, pid) {
			err = c.addHelper(pid)
		} else if stat, unread := procfs.ReadStat(pid); unread == nil {
			c.faults += int64(stat.MinFlt)
		} else {
			err = unread
		}
		if err != nil && !gone(err) && !procfs.Ending(pid) {
			return c, err
		}
	}
	return c, nil
}

// wakeUps returns how often each thread below a process has gone to sleep, but for those of the ranks.
func (m *metered) wakeUps(root int) map[int]int64 {
	all := map[int]int64{}
	for _, pid := range slices.DeleteFunc(below(root), func(pid int) bool { return slices.Contains(m.ranks, pid) }) {
		threads, _ := procfs.Tasks(pid) // it has ended
		for _, tid := range threads {
			if status, err := procfs.ReadStatus(tid); err == nil {
				all[tid] = status.Sleeps
			}
		}
	}
	return all
}

// findRanks looks for the processes of the program. While a checkpoint is written, these include its forks.
func (m *metered) findRanks() error {
	m.ranks = slices.DeleteFunc(below(m.roots...), func(pid int) bool {
		stat, err := procfs.ReadStat(pid)
		return err != nil || stat.Comm != filepath.Base(m.program)
	})
	if len(m.ranks) == 0 {
		return fmt.Errorf("no process of %s is to be seen", filepath.Base(m.program))
	}
	return nil
}

// rest lets the job run for a while.
func (m *metered) rest(ctx context.Context, d time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	if wait.For(limited, m.ended); ctx.Err() == nil && wait.Closed(m.ended) {
		o, err := m.outcome()
		return errors.Join(err, fmt.Errorf("the job ended with %d: %s", o.Code, lastLines([]byte(o.Stderr))))
	}
	return context.Cause(ctx)
}

// until lets the job run until done says so.
func (m *metered) until(ctx context.Context, done func() bool) error {
	for !done() {
		if err := m.rest(ctx, lookEvery); err != nil {
			return err
		}
	}
	return nil
}

// A job is quiet when it stays within these for quietFor. Idle daemons do.
const (
	quietFor    = 500 * time.Millisecond
	quietCPU    = 50 * time.Millisecond
	quietFaults = 500
)

// settle waits until the job is quiet, as spares and buffers work on after a commit. It returns the counts then.
func (m *metered) settle(ctx context.Context) (counts, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, settleLimit, fmt.Errorf("the job is not quiet after %v", settleLimit))
	defer cancel()
	before, err := m.count()
	for err == nil {
		if err := m.rest(ctx, quietFor); err != nil {
			return counts{}, err
		}
		var now counts
		if now, err = m.count(); err == nil && now.cpu-before.cpu <= quietCPU && now.faults-before.faults <= quietFaults {
			return now, nil
		}
		before = now
	}
	return counts{}, err
}

// reading is what the meter knows of one disturbance before the job has ended.
type reading struct {
	period       // from its start until the job was quiet
	faults, read int64
	held         int64 // at the end
	estimate     time.Duration
}

// measure disturbs the job. Afterwards it leaves the job alone, until that has shown its pace and has changed its memory.
func (m *metered) measure(ctx context.Context, disturb func(context.Context) error) (reading, error) {
	before, err := m.count()
	if err != nil {
		return reading{}, err
	}
	began := time.Now()
	if err := disturb(ctx); err != nil {
		return reading{}, err
	}
	after, err := m.settle(ctx)
	if err != nil {
		return reading{}, err
	}
	r := reading{period: period{began, time.Now()}, faults: after.faults - before.faults, read: after.read - before.read, held: after.held}
	pass := time.Duration(m.pages()*m.percent/100/stepPages) * time.Millisecond
	err = m.rest(ctx, max(2*paceWindow, pass*3/2))
	m.calm = append(m.calm, period{r.to, time.Now()})
	return r, err
}

// checkpoints takes a first checkpoint, and returns the readings of so many later ones. It repeats one beside
// which lampause has taken another by itself.
func (m *metered) checkpoints(ctx context.Context, later int) (all []reading, _ error) {
	var last account
	for i := 0; len(all) < later; i++ {
		if i > 2*later+1 {
			return nil, errors.New("periodic checkpoints keep coming between those that are measured")
		}
		r, err := m.measure(ctx, m.checkpoint)
		now := account{epoch: last.epoch + 1}
		if err == nil && m.account != nil {
			now, err = m.account(ctx)
		}
		if err != nil {
			return nil, err
		}
		if r.estimate = now.cost; i > 0 && now.epoch == last.epoch+1 {
			all = append(all, r)
		}
		last = now
	}
	return all, nil
}

// tell creates a control file of the program.
func (m *metered) tell(name string) error {
	return os.WriteFile(filepath.Join(m.dir, name), nil, 0o600)
}

// finish ends the program, which checks its memory, and returns the ticks of its steps.
func (m *metered) finish(ctx context.Context) (ticks, error) {
	if err := m.tell("stop"); err != nil {
		return nil, err
	}
	if wait.For(ctx, m.ended); ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	o, err := m.outcome()
	if err == nil && o.Code != 0 {
		err = fmt.Errorf("the job ended with %d: %s", o.Code, lastLines([]byte(o.Stderr)))
	}
	return parseTicks(o.Stdout), err
}

// Names of findings.
const (
	lostWork    = "lost"     // seconds
	longestStep = "stall"    // seconds
	calmStep    = "step"     // milliseconds
	pageFaults  = "faults"   // for each page of the ranks
	copiesHeld  = "copies"   // of the ranks' memory
	megabytesIn = "read"     // by lampause
	estimated   = "estimate" // lampause's, divided by lostWork
)

// evaluate returns the figures of some readings, from the ticks of the whole job.
func (m *metered) evaluate(all ticks, readings ...reading) (findings, error) {
	step, err := all.stepTime(m.calm)
	if err != nil {
		return nil, err
	}
	f := findings{}
	f.add(calmStep, step*1000)
	for _, r := range readings {
		during, err := all.around(r.period)
		if err != nil {
			return nil, err
		}
		longest, _ := during.pauses(r.from)
		lost := during.lost(step)
		f.add(lostWork, lost)
		f.add(longestStep, longest.Seconds())
		f.add(pageFaults, float64(r.faults)/float64(stepRanks*m.pages()))
		f.add(copiesHeld, m.copies(r.held))
		f.add(megabytesIn, float64(r.read)/megabyte)
		if r.estimate > 0 && lost > 0 {
			f.add(estimated, r.estimate.Seconds()/lost)
		}
	}
	return f, nil
}

func (j stepJob) copies(bytes int64) float64 {
	return float64(bytes) / float64(stepRanks*j.mb*megabyte)
}

// conclude ends the job, and adds the medians of the readings' figures to f.
func (m *metered) conclude(ctx context.Context, f findings, readings ...reading) error {
	all, err := m.finish(ctx)
	if err != nil {
		return err
	}
	return m.addFigures(f, all, readings...)
}

// addFigures is conclude for a job that has ended with these ticks.
func (m *metered) addFigures(f findings, all ticks, readings ...reading) error {
	figures, err := m.evaluate(all, readings...)
	for name, s := range figures {
		f.add(name, s.Median)
	}
	return err
}
