package bench

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// Run is an MPI run that was started.
type Run struct {
	ID    job.ID // set by Cluster.Submit
	Began time.Time

	cmd   *exec.Cmd
	stop  context.CancelFunc // asks the launcher to end
	took  time.Duration
	out   *lineBuffer
	said  bytes.Buffer
	ended chan struct{} // closed when the launcher has ended, with err
	err   error

	// Of a run under lam: what its job is called, and where.
	name   string
	client *control.Client
}

// Start runs `lam run ARGS`. each, unless nil, gets every line of stdout as it
// comes, without the newline. The job is listed with name and a few letters, by which
// Run.Job finds it: -v prints the number, but belongs to Open MPI when that starts the ranks.
//
// Expected errors: those of starting a process.
func (c *Cluster) Start(ctx context.Context, name string, each func(line string), args ...string) (*Run, error) {
	name += "-" + strings.ToLower(rand.Text()[:6])
	r, err := start(ctx, c.launcher(append([]string{"run", "-name", name, "--stdin", "none"}, args...)...), each)
	if err == nil {
		r.name, r.client = name, c.client
	}
	return r, err
}

// Submit is Start, and waits until the job has its ID.
//
// Expected errors: those of Start and Run.Job; the launcher has ended then.
func (c *Cluster) Submit(ctx context.Context, name string, each func(line string), args ...string) (*Run, error) {
	r, err := c.Start(ctx, name, each, args...)
	if err != nil {
		return nil, err
	}
	if r.ID, err = r.Job(ctx); err != nil {
		r.Stop()
		return nil, err
	}
	return r, nil
}

// Attach runs `lam attach`, which prints what a restarted job prints.
//
// Expected errors: those of starting a process.
func (c *Cluster) Attach(ctx context.Context, id job.ID) (*Run, error) {
	return start(ctx, c.launcher("attach", id.String()), nil)
}

func (c *Cluster) launcher(args ...string) func(context.Context) *exec.Cmd {
	return func(ctx context.Context) *exec.Cmd { return command(ctx, c.Env(), c.lam, args...) }
}

// StartIn runs any launcher in dir.
//
// Expected errors: those of starting a process.
func StartIn(ctx context.Context, dir string, env []string, words ...string) (*Run, error) {
	return start(ctx, func(ctx context.Context) *exec.Cmd {
		cmd := command(ctx, slices.Concat(env, []string{"PWD=" + dir}), words[0], words[1:]...)
		// Ctrl-C is not to reach it as well: at a second signal, launchers leave their ranks behind.
		cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Setpgid: true}
		cmd.WaitDelay = 10 * time.Second // to end its ranks
		return cmd
	}, nil)
}

// command prepares a launcher. When ctx ends it is asked to end its ranks.
func command(ctx context.Context, env []string, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = env
	cmd.WaitDelay = 5 * time.Second
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	return cmd
}

func start(ctx context.Context, launcher func(context.Context) *exec.Cmd, each func(string)) (*Run, error) {
	ctx, stop := context.WithCancel(ctx)
	r := &Run{cmd: launcher(ctx), stop: stop, out: &lineBuffer{each: each}, ended: make(chan struct{})}
	r.cmd.Stdout = r.out
	r.cmd.Stderr = &r.said
	r.Began = time.Now()
	if err := r.cmd.Start(); err != nil {
		stop()
		return nil, fmt.Errorf("bench: start %s: %w", r.cmd.Path, err)
	}
	go func() {
		defer stop()
		r.err = r.cmd.Wait()
		r.took = time.Since(r.Began)
		close(r.ended)
	}()
	return r, nil
}

// Job waits until the number of a job that Cluster.Start started is known.
//
// Expected errors: the context's; the launcher ended before there was a job.
func (r *Run) Job(ctx context.Context) (job.ID, error) {
	for {
		over := r.Over() // before the query, or a short job could start and end unseen
		jobs, err := r.client.Jobs(ctx)
		if i := slices.IndexFunc(jobs, func(j control.Job) bool { return j.Name == r.name }); i >= 0 {
			return jobs[i].Job, nil
		}
		if over {
			return 0, fmt.Errorf("bench: no job: %v: %s", r.cmd.ProcessState, strings.TrimSpace(r.said.String()))
		}
		if err := cmp.Or(err, pause(ctx, 10*time.Millisecond)); err != nil {
			return 0, fmt.Errorf("bench: number of the job: %w", err)
		}
	}
}

// Ended is closed when the launcher has ended.
func (r *Run) Ended() <-chan struct{} { return r.ended }

// Over reports whether the launcher has ended.
func (r *Run) Over() bool { return wait.Closed(r.ended) }

// RunFor waits for d, or until the launcher ends.
//
// Expected errors: the context's.
func (r *Run) RunFor(ctx context.Context, d time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	wait.For(limited, r.ended)
	return context.Cause(ctx)
}

// Stop ends the launcher with its ranks, if it still runs, and waits for it.
func (r *Run) Stop() {
	r.stop()
	<-r.ended
}

// Kill ends the job of Cluster.Submit and then its launcher, also when ctx has ended.
//
// Expected errors: *apierror.Error, as for a job that has ended already.
func (r *Run) Kill(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	defer r.Stop()
	err := r.client.Do(ctx, r.ID, control.Kill)
	if err == nil {
		wait.For(ctx, r.ended)
	}
	return err
}

// Wait returns how the run ended. A program's exit code is no error.
//
// Expected errors: the run was killed because its context ended.
func (r *Run) Wait() (Outcome, error) {
	<-r.ended
	err := r.err
	o := Outcome{Stdout: r.out.String(), Stderr: r.said.String(), Elapsed: r.took, Code: r.cmd.ProcessState.ExitCode()}
	var exit *exec.ExitError
	if err != nil && (!errors.As(err, &exit) || o.Code < 0) {
		return o, fmt.Errorf("bench: %s: %w: %s", filepath.Base(r.cmd.Path), err, strings.TrimSpace(o.Stderr))
	}
	return o, nil
}

// lineBuffer keeps what is written and hands on whole lines.
type lineBuffer struct {
	mu   sync.Mutex
	all  bytes.Buffer
	next int // start of the line that is not complete
	each func(string)
}

// Write implements io.Writer.
func (b *lineBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all.Write(p)
	for {
		line, _, complete := bytes.Cut(b.all.Bytes()[b.next:], []byte{'\n'})
		if !complete {
			return len(p), nil
		}
		b.next += len(line) + 1
		if b.each != nil {
			b.each(string(line))
		}
	}
}

// String returns all that was written.
func (b *lineBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.all.String()
}
