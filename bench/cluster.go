package bench

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/internal/paths"
	"github.com/lampause/lampause/job"
)

// Cluster is a cluster that is driven through the lam command: a local one in a private
// directory, or the user's. Its methods are safe for concurrent use.
type Cluster struct {
	lam    string   // the lam program
	dir    string   // holds runtime and state directories; empty: the environment names them
	boot   []string // arguments of lam boot
	client *control.Client
}

// BootOptions say what to boot.
type BootOptions struct {
	Lam    string // the lam program; lamd stands next to it
	Dir    string // private directory, short enough for sockets; made by the caller
	Nodes  int
	Spares int
	Slots  int // per node; 0 is the number of cores
}

// Boot starts a cluster. The caller ends it with Halt, also after an error of
// anything else; after an error of Boot nothing is left.
//
// Expected errors: what lam boot said.
func Boot(ctx context.Context, o BootOptions) (*Cluster, error) {
	c := &Cluster{
		lam: o.Lam, dir: o.Dir,
		boot: []string{"boot", "--local", strconv.Itoa(o.Nodes), "--spares", strconv.Itoa(o.Spares)},
	}
	if o.Slots > 0 {
		c.boot = append(c.boot, "--slots", strconv.Itoa(o.Slots))
	}
	c.client = c.dirs().Client()
	for _, d := range []string{c.runtime(), c.state()} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			return nil, fmt.Errorf("bench: boot: %w", err)
		}
	}
	return c, c.Boot(ctx)
}

// Booted is the cluster that the user has booted and that client speaks to. It is not
// for Boot and Halt.
func Booted(lam string, client *control.Client) *Cluster { return &Cluster{lam: lam, client: client} }

func (c *Cluster) runtime() string  { return filepath.Join(c.dir, "r") }
func (c *Cluster) state() string    { return filepath.Join(c.dir, "s") }
func (c *Cluster) dirs() paths.Dirs { return paths.Dirs{Runtime: c.runtime(), State: c.state()} }

// Env is the environment in which commands reach the cluster.
func (c *Cluster) Env() []string {
	if c.dir == "" {
		return os.Environ()
	}
	env := make([]string, 0, len(os.Environ())+2)
	for _, kv := range os.Environ() {
		if !strings.HasPrefix(kv, "LAM_") {
			env = append(env, kv)
		}
	}
	return append(env, "LAM_RUNTIME_DIR="+c.runtime(), "LAM_STATE_DIR="+c.state())
}

// Client returns a client of the cluster's daemons.
func (c *Cluster) Client() *control.Client { return c.client }

// Boot starts the cluster again after Halt, with the state it had.
//
// Expected errors: what lam boot said.
func (c *Cluster) Boot(ctx context.Context) error {
	_, err := c.Lam(ctx, c.boot...)
	return err
}

// Halt ends the cluster and keeps the images. It works also when ctx has ended.
//
// Expected errors: what lam halt said.
func (c *Cluster) Halt(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	_, err := c.Lam(ctx, "halt")
	return err
}

// Fail powers a node off.
//
// Expected errors: what lam fail said.
func (c *Cluster) Fail(ctx context.Context, n job.NodeID) error {
	_, err := c.Lam(ctx, "fail", string(n))
	return err
}

// Revive boots a failed node.
//
// Expected errors: what lam revive said.
func (c *Cluster) Revive(ctx context.Context, n job.NodeID) error {
	_, err := c.Lam(ctx, "revive", string(n))
	return err
}

// Lam runs one lam command and returns its stdout.
//
// Expected errors: one with the command's stderr.
func (c *Cluster) Lam(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, c.lam, args...)
	cmd.Env = c.Env()
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &said
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("lam %s: %w: %s", args[0], err, strings.TrimSpace(said.String()))
	}
	return out.String(), nil
}

// Run is an MPI run that was started.
type Run struct {
	cmd   *exec.Cmd
	start time.Time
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
	r, err := start(command(ctx, c.Env(), c.lam, append([]string{"run", "-name", name, "--stdin", "none"}, args...)...), each)
	if err == nil {
		r.name, r.client = name, c.client
	}
	return r, err
}

// Attach runs `lam attach`, which prints what a restarted job prints.
//
// Expected errors: those of starting a process.
func (c *Cluster) Attach(ctx context.Context, id job.ID) (*Run, error) {
	return start(command(ctx, c.Env(), c.lam, "attach", id.String()), nil)
}

// command prepares a launcher. When ctx ends it is asked to end its ranks.
func command(ctx context.Context, env []string, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = env
	cmd.WaitDelay = 5 * time.Second
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	return cmd
}

func start(cmd *exec.Cmd, each func(string)) (*Run, error) {
	r := &Run{cmd: cmd, out: &lineBuffer{each: each}, ended: make(chan struct{})}
	r.cmd.Stdout = r.out
	r.cmd.Stderr = &r.said
	r.start = time.Now()
	if err := r.cmd.Start(); err != nil {
		return nil, fmt.Errorf("bench: start %s: %w", cmd.Path, err)
	}
	go func() {
		r.err = r.cmd.Wait()
		r.took = time.Since(r.start)
		close(r.ended)
	}()
	return r, nil
}

// Job waits until the number of a job that Cluster.Start started is known.
//
// Expected errors: the context's; the launcher ended before there was a job.
func (r *Run) Job(ctx context.Context) (job.ID, error) {
	for {
		var over bool // read before the query, or a short job could start and end unseen
		select {
		case <-r.ended:
			over = true
		default:
		}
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

// AwaitState waits until a job is in one of the states.
//
// Expected errors: the job ended in another state; the context's.
func (c *Cluster) AwaitState(ctx context.Context, id job.ID, states ...job.State) (control.JobDetail, error) {
	for {
		d, err := c.client.Job(ctx, id)
		if err != nil {
			return d, err
		}
		if slices.Contains(states, d.State) {
			return d, nil
		}
		if d.State.Final() {
			return d, fmt.Errorf("bench: job %v is %s: %s", id, d.State, d.Reason)
		}
		if err := pause(ctx, 5*time.Millisecond); err != nil {
			return d, err
		}
	}
}

// AwaitEvent waits for the first event after seq that match accepts.
//
// Expected errors: the context's; *apierror.Error.
func (c *Cluster) AwaitEvent(ctx context.Context, after uint64, match func(control.Event) bool) (control.Event, error) {
	var found control.Event
	err := c.client.Events(ctx, control.EventFilter{After: after, Follow: true}, func(e control.Event) error {
		if match(e) {
			found = e
			return errFound
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return found, nil
	}
	return found, fmt.Errorf("bench: await event: %w", err)
}

var errFound = errors.New("found")

// LastEvent returns the number of the newest event.
//
// Expected errors: *apierror.Error.
func (c *Cluster) LastEvent(ctx context.Context) (uint64, error) {
	var last uint64
	err := c.client.Events(ctx, control.EventFilter{}, func(e control.Event) error {
		last = e.Seq
		return nil
	})
	return last, err
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}
