package mpirun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// Causes that end a session without ending its job.
var (
	errDetached = errors.New("detached")
	errGivenUp  = errors.New("gave up: no daemon confirmed in time that the job has ended")
)

// errUnread says that the output was given up because its reader does not read.
var errUnread = errors.New("nobody reads it")

// drainLimit is how long the rest of the output is waited for once the job has ended.
const drainLimit = 30 * time.Second

// detailWait bounds the question about a job whose output another client may continue.
const detailWait = 5 * time.Second

// session connects one job to the streams of this process.
type session struct {
	p      Process
	client *control.Client
	id     job.ID
	style  style
	stdin  io.Reader // nil: not forwarded
	quiet  bool
	late   bool        // the job was there before this client
	resume bool        // go on where an earlier client stopped
	given  inputGiven  // the job has all of stdin
	passed atomic.Bool // the job goes on elsewhere: its end here is not reported
	early  []os.Signal // arrived before the job existed
	ckpt   os.Signal   // takes a checkpoint; nil: none does

	merged bool   // a launcher inside the job merges the output of the ranks
	key    string // control.JobDetail.Key, if known
	acks   *acks

	limit    time.Duration // --timeout; 0: none
	noQuorum time.Duration // the job must not go on without contact for so long; 0: it may
	epoch    atomic.Uint64 // newest committed one, as far as keepContact knows
	left     bool          // the job does not need contact any more
	small    time.Duration // when to say that the cluster is too small to survive a loss; 0: never
	private  bool          // the cluster is halted when this client ends

	noteMu   sync.Mutex
	stderr   io.Writer // of output; may be nil
	muxes    []*mux
	broken   chan struct{} // closed when the output cannot be written
	breakOne sync.Once
	flow     flow
	expired  atomic.Bool // the job was ended by limit
	jobEnded chan struct{}
	reported chan struct{} // closed when tellProtection has returned
	warnMu   sync.Mutex    // guards warned; taken before noteMu
	warned   int           // warnings that were printed
}

func (s *session) label() job.Label { return job.Label{ID: s.id, Batch: s.p.BatchJob} }

// note prints one line on stderr, on a line of its own.
func (s *session) note(text string) {
	s.noteMu.Lock()
	defer s.noteMu.Unlock()
	for _, m := range s.muxes {
		m.fresh()
	}
	_, _ = fmt.Fprintf(cmp.Or(s.stderr, s.p.Stderr), "%s: %s\n", s.p.Name, text) // nowhere to report it
}

// tell is like note, but waits no longer than lastWait for a reader of stderr.
func (s *session) tell(text string) {
	said := make(chan struct{})
	go func() {
		defer close(said)
		s.note(text)
	}()
	select {
	case <-said:
	case <-time.After(lastWait):
	}
}

// patiently returns the result of do, which writes and may block on a reader. Once ctx has ended, do gets
// lastWait to finish; after that patiently returns the value otherwise.
func patiently[T any](ctx context.Context, otherwise T, do func() T) T {
	done := make(chan T, 1)
	go func() { done <- do() }()
	select {
	case out := <-done:
		return out
	case <-ctx.Done():
	}
	select {
	case out := <-done:
		return out
	case <-time.After(lastWait):
		return otherwise
	}
}

// run follows the job to its end and returns the exit code.
func (s *session) run(ctx context.Context) int {
	s.broken, s.jobEnded = make(chan struct{}), make(chan struct{})
	s.client.Notice = s.tell
	pos := openPositions(s.p.Dirs, s.id)
	out, finish, err := s.output(pos)
	if err != nil {
		return s.failed(err)
	}
	if s.p.Begun != nil {
		s.p.Begun(&Watched{ID: s.id, s: s, pos: pos, out: out})
	}
	session, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var ended control.Ended
	waited := make(chan error, 1)
	go func() {
		var err error
		ended, err = s.client.Wait(session, s.id)
		waited <- err
	}()
	s.accompany(session, cancel)
	read := make(chan error, 1)
	reading, stopReading := context.WithCancelCause(session)
	defer stopReading(nil)
	go func() { read <- s.read(reading, out) }()

	waitErr := <-waited
	close(s.jobEnded)
	if s.noQuorum > 0 && (waitErr == nil || errors.Is(waitErr, errDetached)) {
		s.left = s.takeLeave(ctx)
	}
	if waitErr != nil {
		stopReading(waitErr)
	}
	readErr := patiently(session, errUnread, func() error {
		err := <-read
		s.flow.begin()
		mayRestart := slices.Contains([]int{job.ExitCheckpoint, job.ExitNoNodes, job.ExitConflict}, ended.ExitCode)
		if errors.Is(waitErr, errDetached) || mayRestart {
			return errors.Join(err, s.suspendOutput(ctx, out, pos, finish))
		}
		if err == nil {
			err = cmp.Or(out.finish(), out.verdict())
		}
		return cmp.Or(err, finish())
	})
	pos.close(waitErr == nil)
	if ended.Summary != "" {
		s.awaitReports()
	}
	code, lines := s.result(waitErr, readErr, ended)
	if waitErr == nil && ended.Summary != "" && !s.quiet {
		lines = append(lines, s.describeAside(ctx, ended)...)
	}
	if s.passed.Load() {
		return code
	}
	s.flow.begin()
	return patiently(session, code, func() int {
		s.tellWarnings(ended.Warnings)
		for _, l := range lines {
			s.note(l)
		}
		return code
	})
}

// accompany starts the goroutines for signals, warnings and stdin. They end with ctx.
func (s *session) accompany(ctx context.Context, cancel context.CancelCauseFunc) {
	w := &warden{
		to: s.client, id: s.label(), signals: s.p.Signals, early: s.early, stop: s.p.Stop, note: s.tell, broken: s.broken, ckpt: s.ckpt,
		jobEnded: s.jobEnded, stuck: s.flow.stuck,
		limit: s.limit, expired: &s.expired,
		detach: func() { cancel(errDetached) },
		giveUp: func() { cancel(errGivenUp) },
	}
	go w.run(ctx)
	s.reported = make(chan struct{})
	go func() {
		defer close(s.reported)
		s.tellProtection(ctx)
	}()
	if s.noQuorum > 0 {
		go s.keepContact(ctx, cancel)
	}
	if s.small > 0 {
		go s.tellSmall(ctx, s.small)
	}
	if s.stdin == nil {
		return
	}
	go func() {
		if err := pumpStdin(ctx, patientSender{s.client, s.note}, s.id, s.stdin, &s.given); err != nil && ctx.Err() == nil {
			s.note(fmt.Sprintf("stdin is not forwarded any more: %v", err))
		}
	}()
}

// output builds the pipeline from the job's frames to the reader. finish writes
// what is held back and returns the first error of writing.
func (s *session) output(pos *positions) (out *replay, finish func() error, err error) {
	var own [3]io.Writer
	s.noteMu.Lock()
	own[1], own[2] = openLogs(s.p.Stdout, s.p.Stderr)
	s.stderr = own[2]
	s.noteMu.Unlock()
	if s.style.merge {
		own[2] = own[1]
	}
	var sinks [3]sink
	var ends [3]func() error
	files := logs{}
	for fd := 1; fd <= 2; fd++ {
		to, shown, end := s.style.open(fd, own[fd], pos.reached(fd), files)
		sinks[fd], ends[fd] = to, end
		if shown != nil {
			s.muxes = append(s.muxes, shown)
		}
	}
	finish = func() error { return errors.Join(ends[1](), ends[2](), files.close()) }
	out = newReplay(sinks[1], sinks[2], s.note)
	out.job, out.late, out.merged, s.acks = s.label(), s.late, s.merged, newAcks()
	out.rings, out.resumed = pos.ring, s.resume
	if c := s.p.Earlier.Printed; c != nil {
		pos.start(c)
		out.resume(c)
	}
	if s.resume {
		c, err := pos.load()
		if err != nil {
			return nil, nil, err
		}
		out.resume(c)
		pos.start(c)
		for _, path := range s.p.handoverPaths(s.key) {
			if c, err = out.takeOver(path); err != nil {
				return nil, nil, err
			}
			pos.start(c)
		}
		if pos.setGuessed(false) && !out.handed && s.key != "" {
			s.note(fmt.Sprintf("there is no record here of what job %v printed after its checkpoint; any such lines are printed again", s.label()))
		}
	}
	return out, finish, nil
}

// suspendOutput ends the output of a job that another client may continue, after a hang-up or a
// restart.
func (s *session) suspendOutput(ctx context.Context, out *replay, pos *positions, finish func() error) error {
	ctx, cancel := context.WithTimeout(ctx, detailWait)
	defer cancel()
	detail, err := s.client.Job(ctx, s.id)
	if err != nil || detail.Own || detail.State.Final() && detail.Epoch == 0 { // the exit code may be the program's own
		return cmp.Or(out.finish(), finish(), out.verdict())
	}
	if !slices.ContainsFunc(detail.Exits, func(e job.Exit) bool { return e.Status() != 0 }) { // else they may say why
		for _, m := range s.muxes {
			m.dropUnfinished()
		}
	}
	if err := finish(); err != nil {
		return err
	}
	if s.p.Begun != nil { // a batch job has its own marks
		return out.verdict()
	}
	for _, path := range s.p.handoverPaths(detail.Key) {
		if err = out.handOver(path, pos.now(), detail.Spec.Ranks); err == nil {
			break
		}
	}
	if err != nil {
		s.note(fmt.Sprintf("the next client of job %v may print lines again: %v", s.label(), err))
	}
	return out.verdict()
}

// read passes the job's output on until it ends with the job.
func (s *session) read(ctx context.Context, out *replay) error {
	to := &receiver{out: out, acks: s.acks, broken: func() { s.breakOne.Do(func() { close(s.broken) }) }}
	take := func(o job.Output) error {
		s.flow.begin()
		defer s.flow.end()
		to.take(o)
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var helpers sync.WaitGroup
	helpers.Go(func() { s.flow.watch(ctx, s.jobEnded, cancel) })
	helpers.Go(func() {
		s.acks.run(ctx, func(ctx context.Context, batch []control.OutputAck) error {
			return s.client.Acknowledge(ctx, s.id, batch)
		})
	})
	err := s.client.Output(ctx, s.id, out.cursor, take)
	cancel(nil)
	helpers.Wait()
	return errors.Join(to.close(), err)
}

// flow watches whether frames come. Time that is spent on printing them does
// not count. It is safe for concurrent use.
type flow struct {
	mu   sync.Mutex
	busy bool      // a frame is being printed
	last time.Time // of the last frame, the zero time before the first
}

func (f *flow) begin() { f.set(true) }
func (f *flow) end()   { f.set(false) }

func (f *flow) set(busy bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.busy, f.last = busy, time.Now()
}

// stuck reports whether a reader has kept us waiting for longer than limit.
func (f *flow) stuck(limit time.Duration) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.busy && time.Since(f.last) > limit
}

// watch cancels the reading when the job has ended and no output has come for
// drainLimit.
func (f *flow) watch(ctx context.Context, jobEnded <-chan struct{}, cancel context.CancelCauseFunc) {
	if !wait.For(ctx, jobEnded) {
		return
	}
	ended := time.Now()
	for wait.Sleep(ctx, drainLimit/30) {
		f.mu.Lock()
		busy, last := f.busy, f.last
		f.mu.Unlock()
		if !busy && time.Since(last) > drainLimit && time.Since(ended) > drainLimit {
			cancel(errors.New("the rest did not arrive in time"))
			return
		}
	}
}

// result returns the exit code, and the final messages.
func (s *session) result(waitErr, readErr error, ended control.Ended) (code int, lines []string) {
	switch {
	case errors.Is(waitErr, errDetached) && s.private:
		return 129, []string{fmt.Sprintf("hung up; job %v is checkpointed and stopped", s.label())}
	case errors.Is(waitErr, errDetached):
		if s.noQuorum > 0 && !s.left {
			return 129, []string{fmt.Sprintf("hung up; no daemon answered, so job %v ends in %v (--no-quorum abort)", s.label(), s.noQuorum)}
		}
		return 129, []string{fmt.Sprintf("hung up; job %v goes on", s.label()) + s.label().Hint(": lam attach %v", s.label())}
	case errors.Is(waitErr, errNoQuorum):
		code, text := s.forsaken()
		return code, []string{text}
	case errors.Is(waitErr, errGivenUp):
		return 128 + int(syscall.SIGINT), []string{fmt.Sprintf("no daemon confirmed in time that job %v has ended", s.label()) + s.label().Hint("; it may still run: lam kill %v", s.label())}
	case waitErr != nil:
		err := fmt.Errorf("job %v: %w%s", s.label(), waitErr, s.label().Hint("; it may still run: lam job %v", s.label()))
		return apierror.ExitCode(err), []string{err.Error()}
	}
	if s.expired.Load() {
		ended.ExitCode = exitTimeout
	}
	if ended.Message != "" {
		lines = append(lines, ended.Message)
	}
	if ended.Summary != "" && !s.quiet {
		lines = append(lines, ended.Summary)
	}
	lines = append(lines, ended.Notes...)
	switch {
	case errors.Is(readErr, syscall.EPIPE):
		return 128 + int(syscall.SIGPIPE), lines // as if the signal had killed us: nobody reads
	case readErr != nil:
		lines = append(lines, fmt.Sprintf("output of job %v is not that of an undisturbed run: %v", s.label(), readErr))
		if ended.ExitCode == 0 {
			return job.ExitInternal, lines
		}
	}
	return ended.ExitCode, lines
}

func (s *session) failed(err error) int {
	s.note(err.Error())
	return apierror.ExitCode(err)
}

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	fi, err := f.Stat()
	return err == nil && fi.Mode()&os.ModeCharDevice != 0 && f.Name() != os.DevNull
}
