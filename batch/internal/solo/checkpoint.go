package solo

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/checkpoint"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/socket"
)

// opLimit is how long the stall of a checkpoint, a rollback or a restart may make no progress.
const opLimit = 60 * time.Second

// Checkpoint is the request for a checkpoint and also its report, which `lam proc checkpoint -o json`
// prints. Times are in milliseconds.
type Checkpoint struct {
	PID      int       `json:"pid"`
	Dir      string    `json:"dir"`
	Epoch    job.Epoch `json:"epoch"`
	FreezeMS float64   `json:"freeze_ms"`         // until every thread was stopped
	StallMS  float64   `json:"stall_ms"`          // from the first stop until it ran again
	CopyMS   float64   `json:"copy_ms"`           // part of the stall that waited for memory
	WriteMS  float64   `json:"write_ms"`          // while it ran, unless it was held
	Bytes    int64     `json:"bytes"`             // memory in the image
	Held     string    `json:"held,omitempty"`    // why it stayed frozen until the image was written
	Notes    []string  `json:"notes,omitempty"`   // files that do not go back to it, and why
	Rebuilt  bool      `json:"rebuilt,omitempty"` // the trial restore has succeeded

	Preflight  bool          `json:"-"` // a trial restore precedes the commit
	Kill, Stop bool          `json:"-"` // what becomes of the processes then
	Patience   time.Duration `json:"-"` // timeout for callbacks and critical sections; 0: no process is asked
	Standing   func() error  `json:"-"` // called while they are frozen; may be nil

	state   []byte // our own state, for the image
	part    *participants
	own     []string                    // as in pause.Config
	checker *checkpoint.Checker         // of earlier checkpoints; may be nil
	frozen  func(context.Context) error // called before they are captured; may be nil
	written func(w *job.Written) error  // called before the image is committed; may be nil
}

// TakeCheckpoint stores one image. With Stop or Kill the processes stay frozen from the moment of the
// capture, so that they do nothing that the image does not record.
func TakeCheckpoint(ctx context.Context, c *Checkpoint, files FileOptions, extra Outsiders, own []string, o image.Options) (_ *Checkpoint, err error) {
	way, err := filesOf(c.PID, files)
	if err != nil {
		return nil, err
	}
	defer func() { // after the pod is closed: traced processes cannot finish exiting
		if err == nil && c.Kill {
			way.killed(ctx, c.Dir, c.Epoch)
		}
		err = errors.Join(err, way.Close())
	}()
	pod, err := NewPod(kernel.New(nil), c.PID, files.Files, extra, own...)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, pod.Close()) }()
	d, err := OpenDir(c.Dir, true)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	if c.Epoch, err = d.Next(); err != nil {
		return nil, err
	}
	c.own, extra.durable = own, way.Files.Dirs
	c.Standing = func() (err error) {
		c.state, c.Notes, err = way.begin(ctx, pod, imagePath(d.Path(), c.Epoch), own)
		return err
	}
	if err := c.Take(ctx, pod, d, extra, o); err != nil {
		return nil, d.ExplainFull(err, "--out")
	}
	if err := way.Prune(); err != nil {
		c.Notes = append(c.Notes, "old journals of files stay: "+err.Error())
	}
	return c, nil
}

// Take stores the image, waiting for transient obstacles to clear. Processes with callbacks are
// prepared before any process is stopped.
func (c *Checkpoint) Take(ctx context.Context, pod *pause.Pod, d *image.JobDir, extra Outsiders, o image.Options) (err error) {
	if c.part, err = ask(ctx, c.PID, c.Patience); err != nil {
		return explain(err)
	}
	var notes []string
	defer func() {
		c.Notes = slices.Concat(c.Notes, notes, c.part.end(ctx, err == nil && (c.Kill || c.Stop)))
	}()
	for begin, first := time.Now(), c.Epoch; ; c.Epoch++ { // an abandoned checkpoint has used up its number
		err := store(ctx, pod, d, c, extra, o)
		if err == nil {
			return nil
		}
		err = explain(err)
		if !checkpoint.Transient(err) || time.Since(begin) > passLimit && (c.Epoch > first || c.WriteMS == 0) { // writing may take longer than that
			return err
		}
		if !wait.Sleep(ctx, passSlice) {
			return err
		}
		if c.part.told { // they have gone on since
			notes = append(notes, c.part.end(ctx, false)...)
			if c.part, err = ask(ctx, c.PID, c.Patience); err != nil {
				return explain(err)
			}
		}
	}
}

// forgetful makes the connections of stopped processes that are about to be killed reset on close, so that they
// leave nothing in the kernel: a restart needs their addresses. If that fails, the restart has to wait for them.
func forgetful(ctx context.Context, pod *pause.Pod, pid int) {
	pids, err := procfs.Tree(pid)
	if err != nil {
		return
	}
	frozen := map[int]*ptrace.Frozen{}
	for _, f := range pause.Frozen(pod) {
		frozen[f.PID] = f
	}
	var procs []socket.Process
	for _, p := range pids {
		procs = append(procs, socket.Process{PID: p, Frozen: frozen[p]})
	}
	set, err := socket.NewTree(kernel.New(nil), logTo()).Scan(ctx, procs)
	if err != nil {
		return
	}
	_ = errors.Join(set.ResetOnClose(), set.Close()) //nolint:errcheck // see above
}

// Transient obstacles, such as a connection being set up, are waited for.
const (
	passLimit = 3 * time.Second
	passSlice = 15 * time.Millisecond
)

// store captures and writes the image. On an error the processes go on as before,
// at the latest when the pod is closed.
func store(ctx context.Context, pod *pause.Pod, d *image.JobDir, c *Checkpoint, extra Outsiders, o image.Options) error {
	allotted := allottedTo(c.PID)
	stall := time.Now()
	if err := Capture(ctx, pod, c, extra); err != nil {
		return err
	}
	begin := time.Now()
	o.Modest, o.Last, o.Memory = true, c.Kill, pause.Memory
	if c.checker == nil {
		c.checker = &checkpoint.Checker{}
	}
	if !c.urgent(extra) {
		o.ReadBack = &c.checker.ReadBack
	}
	written, err := pod.Write(ctx, c.Epoch, d, o, pause.Extra{PMI: c.state, CPUs: allotted})
	c.WriteMS, c.StallMS = msSince(begin), c.StallMS+extra.buffer.stoodMS()
	ends := c.Kill || c.Stop
	if err == nil && c.Held != "" && !ends {
		err = c.end(ctx, pod)
		c.part.goOn()
		c.StallMS = msSince(stall)
	}
	if err == nil {
		err = c.checkImage(ctx, pod, d, written, extra)
	}
	if err != nil {
		return errors.Join(err, pod.Abandon(context.WithoutCancel(ctx), c.Epoch))
	}
	c.Notes = append(c.Notes, written.Stay.Notes...)
	for _, o := range written.Outside {
		c.Notes = append(c.Notes, socket.ResetWarning(strings.TrimSuffix(o.To.String(), ":0")))
	}
	if c.written != nil {
		err = c.written(written)
	}
	if err == nil {
		err = markCommitted(d, c.Epoch, written)
	}
	if err == nil {
		err = pod.Commit(ctx, c.Epoch)
	}
	if err == nil && c.Held != "" && ends {
		err = c.end(ctx, pod)
		c.StallMS = msSince(stall)
	}
	return err
}

// end resumes, stops or kills processes that were held until now.
func (c *Checkpoint) end(ctx context.Context, pod *pause.Pod) error {
	resume := pod.Resume
	switch {
	case c.Kill:
		forgetful(ctx, pod, c.PID)
		pids, err := trees(c.PID)
		return errors.Join(err, signalAll(pids, unix.SIGKILL))
	case c.Stop:
		resume = pod.ResumeStopped
	}
	_, err := resume(ctx, c.Epoch, nil)
	return err
}

// Capture carries out the stall, up to the point where the processes go on, or are
// held until the image is written. On an error they go on as before.
func Capture(ctx context.Context, pod *pause.Pod, c *Checkpoint, extra Outsiders) error {
	stall, cancel := progress.WithTimeout(ctx, opLimit)
	defer cancel()
	defer extra.buffer.endStall()
	begin := time.Now()
	if err := freezeAll(stall, pod, c.PID, extra, c.Epoch, c.Kill || c.Stop); err != nil {
		return err
	}
	c.FreezeMS = msSince(begin)
	var err error
	if c.frozen != nil {
		err = c.frozen(stall)
	}
	if err == nil {
		_, err = pod.CaptureSend(stall, c.Epoch)
	}
	var r *pause.Report
	if err == nil {
		r, err = pod.CaptureRecv(stall, c.Epoch)
	}
	if err == nil && c.Standing != nil {
		err = c.Standing()
	}
	if err == nil {
		c.CopyMS, c.Bytes, c.Held = r.TimesMS["copy"], r.Bytes, ""
		if r.Held && (extra.buffer == nil || c.Kill || c.Stop) {
			c.Held = r.Backing
		} else {
			_, err = pod.Resume(stall, c.Epoch, nil)
			c.part.goOn()
		}
	}
	if err != nil {
		return errors.Join(err, pod.Abandon(context.WithoutCancel(ctx), c.Epoch))
	}
	c.StallMS = msSince(begin)
	return nil
}

// markCommitted marks the image as committed; without a cluster no other party has to agree.
func markCommitted(d *image.JobDir, epoch job.Epoch, w *job.Written) error {
	pods := map[job.PodIndex]string{0: w.Digest}
	return d.MarkCommitted(image.Commit{Job: theJob, Epoch: epoch, SetDigest: image.SetDigest(pods), Pods: pods, Record: []byte("{}")})
}

// msSince is for reports: milliseconds with microseconds.
func msSince(t time.Time) float64 { return float64(time.Since(t).Microseconds()) / 1000 }

// obstacles is a refusal whose message lists every obstacle.
type obstacles struct {
	text    string
	refusal *pause.Refusal
}

// Error lists all of them.
func (o *obstacles) Error() string { return o.text }

// Unwrap returns the refusal.
func (o *obstacles) Unwrap() error { return o.refusal }

// explain lists all obstacles of a refusal, one per line.
func explain(err error) error {
	var r *pause.Refusal
	if !errors.As(err, &r) {
		return err
	}
	text := "there are obstacles:"
	for _, o := range r.Obstacles {
		text += "\n  " + o
	}
	return &apierror.Exit{Code: job.ExitInternal, Err: &obstacles{text, r}}
}

// Obstacles is what `check -o json` prints.
type Obstacles struct {
	PID       int      `json:"pid"`
	OK        bool     `json:"ok"`
	Obstacles []string `json:"obstacles"`
}

// Check names every obstacle to a checkpoint of process pid.
func Check(ctx context.Context, pid int, extra Outsiders) (_ *Obstacles, err error) {
	pod, err := NewPod(kernel.New(nil), pid, "", extra)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, pod.Close()) }()
	ctx, cancel := progress.WithTimeout(ctx, opLimit)
	defer cancel()
	r, err := pod.Preflight(ctx)
	var refusal *pause.Refusal
	if errors.As(err, &refusal) {
		r, err = &pause.Report{Obstacles: refusal.Obstacles}, nil
	}
	if err != nil {
		return nil, err
	}
	return &Obstacles{PID: pid, OK: len(r.Obstacles) == 0, Obstacles: append([]string{}, r.Obstacles...)}, nil
}
