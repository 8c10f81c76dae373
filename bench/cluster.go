package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// Cluster is a cluster that is driven through the lam command: a local one in a private
// directory, or the user's. Its methods are safe for concurrent use.
type Cluster struct {
	lam    string   // the lam program
	dir    string   // holds runtime and state directories; empty: the environment names them
	boot   []string // arguments of lam boot
	client *control.Client
	extra  []string // further variables
	warm   bool     // jobs keep their spare warm, although it shares the ranks' cores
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
// anything else; after an error of Boot nothing is left. Its jobs keep their spare warm,
// as they do on separate hosts.
//
// Expected errors: what lam boot said.
func Boot(ctx context.Context, o BootOptions) (*Cluster, error) {
	c := &Cluster{
		lam: o.Lam, dir: o.Dir, warm: true,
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
	if env = append(env, c.extra...); c.warm {
		env = append(env, "LAM_WARM_SPARE=always")
	}
	return kernel.PassWithout(append(env, "LAM_RUNTIME_DIR="+c.runtime(), "LAM_STATE_DIR="+c.state())...)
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
	wait.Sleep(ctx, d)
	return context.Cause(ctx)
}
