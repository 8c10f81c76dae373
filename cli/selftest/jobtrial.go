package selftest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/lamd/doctor"
)

const (
	// stageLimit bounds each stage of a job that runs. A stage takes seconds.
	stageLimit = 3 * time.Minute
	// filePoll is how often the files of a job are read. The batch system is asked after a tenth of the time
	// that a wait has lasted, between askSoon and askLate, as all its users share it.
	filePoll, askSoon, askLate = 200 * time.Millisecond, time.Second, 30 * time.Second
	// mostRead bounds what is read of a job's file.
	mostRead = 1 << 20
)

var errHangs = fmt.Errorf("no progress in %v", stageLimit)

// shape is what a job has got.
type shape struct {
	ranks, nodes int
	memory       int64 // bytes of the first node
}

// jobOutcome is what a job has left in its directory.
type jobOutcome struct {
	err        error // it did not get to its end
	host       string
	checks     []doctor.Result // of that host; nil if lam did not run there
	lacksStore bool            // that host does not see the directory for checkpoints
	shape      shape
	results    map[string]string // by the name of the file
	latency    float64           // in microseconds, of 8 bytes; 0 if not measured
	rate       float64           // bytes a second, of messages of a megabyte
	output     string
	exitCode   *int
}

// protectedOutcome adds what happened on the way.
type protectedOutcome struct {
	jobOutcome
	stage      stage // the last one that began
	checkpoint Checkpoint
	recovery   time.Duration
	requeue    time.Duration
}

// stage is a part of the life of the protected job.
type stage int

const (
	stageStart stage = iota
	stageCheckpoint
	stageLoss
	stageRequeue
	stageEnd
)

// jobTrial follows one job by its files and by what the batch system says.
type jobTrial struct {
	name, dir, gates string
	say              func(format string, args ...any)
	job              Job
	status           JobStatus // as last seen
}

// read returns a file of the job, or "". Opening the directory makes a client of NFS look for new names.
func (t *jobTrial) read(name string) string {
	_, _ = os.ReadDir(t.dir)
	text, _ := usertext.ReadFile(filepath.Join(t.dir, name), mostRead)
	return text
}

func (t *jobTrial) release(steps ...int) error { return openGates(t.gates, steps...) }

func (t *jobTrial) tell(format string, args ...any) {
	t.say("%s job %s: %s", t.name, t.job.Number(), fmt.Sprintf(format, args...))
}

// await waits until happened reports true, and fails if the job ends first.
func (t *jobTrial) await(ctx context.Context, what string, happened func() bool) error {
	for began, next := time.Now(), time.Now(); ; {
		if !time.Now().Before(next) {
			t.refreshStatus(ctx)
			next = time.Now().Add(min(max(askSoon, time.Since(began)/10), askLate))
		}
		switch {
		case happened():
			return nil
		case t.status.Barred:
			return curable{errors.New("the batch system will not start it: " + t.status.Why), cureLimits}
		case t.status.Ended:
			return errors.New(strings.TrimSuffix("it has ended before "+what+": "+t.status.Why, ": "))
		case !wait.Sleep(ctx, filePoll):
			return fmt.Errorf("%w, before %s", context.Cause(ctx), what)
		}
	}
}

// refreshStatus asks the batch system, and tells a new reason for waiting.
func (t *jobTrial) refreshStatus(ctx context.Context) {
	now, err := t.job.Status(ctx)
	if err != nil { // it may answer later
		return
	}
	if !now.Running && !now.Ended && now.Why != "" && now.Why != t.status.Why {
		t.tell("waits for this reason: %s", now.Why)
	}
	t.status = now
}

// inTime runs a stage of a job that has left the queue.
func inTime(ctx context.Context, stage func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, stageLimit, errHangs)
	defer cancel()
	return stage(ctx)
}

func (t *jobTrial) awaitStart(ctx context.Context) error {
	t.tell("waits in the queue")
	var retried []string
	err := t.await(ctx, "its script began", func() bool {
		retried = retryLine.FindStringSubmatch(t.read(OutputFile) + t.read(ErrorFile))
		return retried != nil || t.read("host") != ""
	})
	if retried != nil { // other nodes may do, but these are to be mended
		return errors.New("it could not start on its nodes: " + retried[1])
	}
	if err == nil {
		t.tell("runs on %s", strings.TrimSpace(t.read("host")))
	}
	return err
}

func (t *jobTrial) awaitStep(ctx context.Context, n int) error {
	return inTime(ctx, func(ctx context.Context) error {
		return t.await(ctx, "step "+strconv.Itoa(n), func() bool { return strings.Count(t.read("history"), "\n") >= n })
	})
}

func (t *jobTrial) awaitEnd(ctx context.Context) error {
	return inTime(ctx, func(ctx context.Context) error {
		return t.await(ctx, "its end", func() bool { return t.status.Ended })
	})
}

// disturb takes a checkpoint after step 1. After step 2 it fails a node, so that the step is rolled back, and has the
// job requeued.
func (t *jobTrial) disturb(ctx context.Context, j ProtectedJob, losesNode bool, o *protectedOutcome) error {
	if err := t.awaitStart(ctx); err != nil {
		return err
	}
	if err := t.awaitStep(ctx, 1); err != nil {
		return err
	}
	o.stage = stageCheckpoint
	t.tell("takes a checkpoint")
	if err := inTime(ctx, func(ctx context.Context) (err error) { o.checkpoint, err = j.Checkpoint(ctx); return err }); err != nil {
		return err
	}
	if err := t.release(1); err != nil {
		return err
	}
	if err := t.awaitStep(ctx, 2); err != nil {
		return err
	}
	if losesNode {
		o.stage = stageLoss
		t.tell("loses its processes on one node")
		took := wait.Stopwatch()
		if err := inTime(ctx, j.FailNode); err != nil {
			return err
		}
		o.recovery = took()
		if err := t.awaitStep(ctx, 2); err != nil {
			return err
		}
	}
	o.stage = stageRequeue
	took := wait.Stopwatch()
	if err := t.requeue(ctx, j); err != nil {
		return err
	}
	o.stage, o.requeue = stageEnd, took()
	t.tell("has resumed, and times its messages")
	if err := t.release(3); err != nil {
		return err
	}
	return t.awaitEnd(ctx)
}

// requeue returns when the next run has done step 3.
func (t *jobTrial) requeue(ctx context.Context, j ProtectedJob) error {
	t.tell("takes a last checkpoint, as at a time limit")
	if err := inTime(ctx, j.Requeue); err != nil {
		return err
	}
	t.tell("waits in the queue for its next run")
	if err := t.release(2); err != nil {
		return err
	}
	if err := t.await(ctx, "its next run", func() bool { return t.status.Resumed || strings.Count(t.read("history"), "\n") > 2 }); err != nil {
		return err
	}
	if err := t.awaitStep(ctx, 3); err != nil {
		return err
	}
	if now, err := j.Status(ctx); err == nil && !now.Resumed {
		return errors.New("its next run has started again from the beginning")
	}
	return nil
}

var (
	stepLine  = regexp.MustCompile(`(?m)^step \d+ .*\n`)
	retryLine = regexp.MustCompile(`(?m)^lam: tried again in another run: (.*)\n`)
	tripLine  = regexp.MustCompile(`(?m)^(\d+) bytes: ([\d.]+) us`)
)

// collect reads what the job has left. err is why it has not ended.
func (t *jobTrial) collect(err error) jobOutcome {
	out := t.read(OutputFile)
	o := jobOutcome{err: err, host: strings.TrimSpace(t.read("host")), output: out + t.read(ErrorFile), exitCode: t.status.ExitCode}
	o.results = map[string]string{
		"the output": strings.Join(stepLine.FindAllString(out, -1), ""), "the file history": t.read("history"), "the file count": t.read("count"),
	}
	_ = json.Unmarshal([]byte(t.read("checks")), &o.checks)                            // stay nil
	_, _ = fmt.Sscan(t.read("shape"), &o.shape.ranks, &o.shape.nodes, &o.shape.memory) // stay 0
	for _, m := range tripLine.FindAllStringSubmatch(t.read("trips"), -1) {
		bytes, _ := strconv.ParseFloat(m[1], 64) // digits
		if us, _ := strconv.ParseFloat(m[2], 64); us > 0 {
			o.latency, o.rate = cmp.Or(o.latency, us), bytes/us*1e6 // the sizes ascend
		}
	}
	o.lacksStore = t.read("store") != ""
	o.err = cmp.Or(diagnoseLaunch(strings.TrimSpace(t.read("status"))), o.err, o.checkResults())
	return o
}

// diagnoseLaunch returns the error for the exit status of a launcher that has failed; nil for "".
func diagnoseLaunch(status string) error {
	switch status {
	case "":
		return nil
	case "126", "127":
		return curable{errors.New("the launcher or the program cannot be run on the nodes"), cureLauncher}
	}
	return errors.New("the launcher has ended with " + status)
}

// errWrong says that a job has ended without the results that the program always has.
var errWrong = errors.New("wrong")

func (o *jobOutcome) checkResults() error {
	for _, r := range [][2]string{{"the output", "step 1 right\nstep 2 right\nstep 3 right\n"}, {"the file history", "1\n2\n3\n"}, {"the file count", "3\n"}} {
		if got := o.results[r[0]]; got != r[1] {
			return fmt.Errorf("%s is %w: %.60q instead of %q", r[0], errWrong, got, r[1])
		}
	}
	switch {
	case o.exitCode != nil && *o.exitCode != 0:
		return fmt.Errorf("it has ended with %d", *o.exitCode)
	case o.shape.ranks > 1 && o.latency == 0:
		return errors.New("it has ended before its messages were timed")
	}
	return nil
}
