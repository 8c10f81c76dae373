package solo

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/callbacks"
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
	Captured   func() error  `json:"-"` // called when they are captured, and still frozen; may be nil

	own, durable []string                   // as in pause.Config
	polled       job.PolledLimit            // likewise
	batch        bool                       // it is that of a batch job
	oldest       job.Epoch                  // as in engine.Session.CaptureSend
	state        func() []byte              // our own state, for the image; may be nil
	frozen       func() error               // called before they are captured; may be nil
	written      func(w *job.Written) error // called before the image is committed; may be nil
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
	s, err := way.newSession(kernel.New(nil), c.PID, extra, own, c.Patience)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	d, err := OpenDir(c.Dir, true)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	if c.Epoch, err = d.Next(); err != nil {
		return nil, err
	}
	way.images, way.own = d.Path(), own
	c.own, c.durable, c.state = own, way.Files.Dirs, func() []byte { return way.state }
	if err := c.Take(ctx, s, d, o); err != nil {
		return nil, d.ExplainFull(err, "--out")
	}
	if err := way.Prune(); err != nil {
		c.Notes = append(c.Notes, "old journals of files stay: "+err.Error())
	}
	return c, nil
}

// Take stores the image, waiting for transient obstacles to clear. Processes with callbacks are
// prepared before any process is stopped.
func (c *Checkpoint) Take(ctx context.Context, s *engine.Session, d *image.JobDir, o image.Options) error {
	var failed []string // callbacks
	defer func() {
		s.Callbacks().Continue()
		c.Notes = slices.Concat(c.Notes, failed, s.Callbacks().Await(ctx))
	}()
	var begin time.Time
	for first := c.Epoch; ; c.Epoch++ { // an abandoned checkpoint has used up its number
		if c.Patience != 0 {
			if err := s.Prepare(ctx); err != nil {
				return explain(err)
			}
		}
		begin = cmp.Or(begin, time.Now())
		err := explain(c.store(ctx, s, d, o))
		if !engine.Transient(err) || time.Since(begin) > passLimit && (c.Epoch > first || c.WriteMS == 0) { // writing may take longer than that
			return err
		}
		if !wait.Sleep(ctx, passSlice) {
			return err
		}
		failed = append(failed, s.Callbacks().Await(ctx)...) // if the processes have gone on
	}
}

// forgetful makes the connections of stopped processes that are about to be killed reset on close, so that they
// leave nothing in the kernel: a restart needs their addresses. If that fails, the restart has to wait for them.
func forgetful(ctx context.Context, s *engine.Session, pid int) {
	pids, err := procfs.Tree(pid)
	if err != nil {
		return
	}
	frozen := map[int]*ptrace.Frozen{}
	for _, f := range s.Frozen() {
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
// at the latest when the session is closed.
func (c *Checkpoint) store(ctx context.Context, s *engine.Session, d *image.JobDir, o image.Options) error {
	allotted := allottedTo(c.PID)
	stall := time.Now()
	if err := c.Capture(ctx, s); err != nil {
		return err
	}
	written, err := c.write(ctx, s, d, o, allotted)
	if err == nil && c.written != nil {
		err = c.written(written)
	}
	if err == nil {
		err = markCommitted(d, c.Epoch, written)
	}
	if err != nil {
		return errors.Join(err, s.Undo(context.WithoutCancel(ctx), c.Epoch))
	}
	if err = s.Commit(ctx, c.Epoch); err == nil && c.ends() {
		err = c.end(ctx, s)
		c.StallMS = msSince(stall)
	}
	return err
}

// ends reports whether the processes stay frozen from the capture on.
func (c *Checkpoint) ends() bool { return c.Kill || c.Stop }

// end stops or kills processes that were held until now.
func (c *Checkpoint) end(ctx context.Context, s *engine.Session) error {
	if !c.Kill {
		return s.Suspend(ctx)
	}
	defer s.Callbacks().Detach()
	forgetful(ctx, s, c.PID)
	pids, err := trees(c.PID)
	return errors.Join(err, signalAll(pids, unix.SIGKILL))
}

// Capture carries out the stall, up to the point where the processes go on, or are
// held until the image is written. On an error they go on as before.
func (c *Checkpoint) Capture(ctx context.Context, s *engine.Session) error {
	stall, cancel := progress.WithTimeout(ctx, opLimit)
	defer cancel()
	begin, mode := time.Now(), engine.Continue
	if c.ends() {
		mode = engine.Hold
	}
	r, err := s.Freeze(stall, c.Epoch, mode)
	if err != nil {
		return err
	}
	c.FreezeMS = msSince(begin)
	if c.frozen != nil {
		err = c.frozen()
	}
	if err == nil {
		_, err = s.CaptureSend(stall, c.oldest)
	}
	if err == nil {
		r, err = s.CaptureRecv(stall)
	}
	if err == nil && c.Captured != nil {
		err = c.Captured()
	}
	if err == nil && !c.ends() {
		_, err = s.Resume(stall, nil)
	}
	if err != nil {
		return errors.Join(err, s.Undo(context.WithoutCancel(ctx), c.Epoch))
	}
	c.StallMS, c.CopyMS, c.Bytes, c.Held = msSince(begin), r.TimesMS["copy"], r.Bytes, ""
	if r.Held {
		c.Held = r.Backing
	}
	return nil
}

// markCommitted marks the image as committed; without a cluster no other party has to agree.
func markCommitted(d *image.JobDir, epoch job.Epoch, w *job.Written) error {
	pods := map[job.PodIndex]string{0: w.Digest}
	return d.MarkCommitted(image.Commit{Job: theJob, Epoch: epoch, SetDigest: image.SetDigest(pods), Pods: pods, Record: []byte("{}")})
}

// ms is for reports: milliseconds with microseconds.
func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func msSince(t time.Time) float64 { return ms(time.Since(t)) }

// obstacles is a refusal whose message lists every obstacle.
type obstacles struct {
	text    string
	refusal error
}

// Error lists all of them.
func (o *obstacles) Error() string { return o.text }

// Unwrap returns the refusal.
func (o *obstacles) Unwrap() error { return o.refusal }

// explain lists all obstacles of a refusal, one per line.
func explain(err error) error {
	var lines []string
	if r, ok := errors.AsType[*pause.Refusal](err); ok {
		lines = r.Obstacles
	} else if r, ok := errors.AsType[*callbacks.Refusal](err); ok {
		lines = r.Lines
	} else {
		return err
	}
	return &apierror.Exit{Code: job.ExitInternal, Err: &obstacles{"there are obstacles:\n  " + strings.Join(lines, "\n  "), err}}
}

// Obstacles is what `check -o json` prints.
type Obstacles struct {
	PID       int      `json:"pid"`
	OK        bool     `json:"ok"`
	Obstacles []string `json:"obstacles"`
}

// Check names every obstacle to a checkpoint of process pid.
func Check(ctx context.Context, pid int, extra Outsiders) (_ *Obstacles, err error) {
	way, err := filesOf(pid, FileOptions{})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, way.Close()) }()
	s, err := way.newSession(kernel.New(nil), pid, extra, nil, 0)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	ctx, cancel := progress.WithTimeout(ctx, opLimit)
	defer cancel()
	r, err := s.Preflight(ctx)
	var refusal *pause.Refusal
	if errors.As(err, &refusal) {
		r, err = &pause.Report{Obstacles: refusal.Obstacles}, nil
	}
	if err != nil {
		return nil, err
	}
	return &Obstacles{PID: pid, OK: len(r.Obstacles) == 0, Obstacles: append([]string{}, r.Obstacles...)}, nil
}
