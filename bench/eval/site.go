package eval

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// Booted is a cluster that the user has booted.
type Booted struct {
	Client *control.Client
	Here   job.NodeID // the host on which this runs; empty: all nodes are in this machine

	// Commands of the user, for sh. A measurement whose command is empty is skipped. Fail powers a
	// host off and Revive returns when it is in the cluster again; both find its name in $NODE.
	// Reboot halts the cluster and boots it again.
	Fail, Revive, Reboot string
}

// site is where programs run. What cannot be done there is nil.
type site struct {
	*bench.Cluster
	here         job.NodeID // as in Booted
	fail, revive func(context.Context, job.NodeID) error
	reboot       func(context.Context) error
	leave        func(context.Context) error
}

// ErrBusy refuses a measurement beside other jobs.
var ErrBusy = errors.New("other jobs would share cores and network with the measurement")

// ErrTooFewNodes refuses a measurement on more nodes than a cluster has.
var ErrTooFewNodes = errors.New("the cluster has too few nodes")

// enter returns a site with n nodes to compute on. The caller leaves it.
func (p *Plan) enter(ctx context.Context, n int) (*site, error) {
	if b := p.Booted; b != nil {
		s := &site{Cluster: bench.Booted(p.Lam, b.Client), here: b.Here, leave: func(context.Context) error { return nil }}
		switch {
		case b.Fail != "":
			s.fail, s.revive = shell(b.Fail), shell(b.Revive)
		case b.Here == "":
			s.fail, s.revive = s.Fail, s.Revive
		}
		if b.Reboot != "" {
			s.reboot = func(ctx context.Context) error { return shell(b.Reboot)(ctx, "") }
		}
		return s, nil
	}
	dir, err := os.MkdirTemp("", "lambench")
	if err != nil {
		return nil, err
	}
	// With the spare at least three, to agree on a loss.
	c, err := bench.Boot(ctx, bench.BootOptions{Lam: p.Lam, Dir: dir, Nodes: max(2, n), Spares: 1, Slots: 1})
	leave := func(ctx context.Context) error {
		if c != nil {
			if err := c.Halt(ctx); err != nil {
				return fmt.Errorf("the cluster in %s is not ended: %w", dir, err)
			}
		}
		return os.RemoveAll(dir)
	}
	if err != nil {
		return nil, errors.Join(err, leave(ctx))
	}
	return &site{Cluster: c, fail: c.Fail, revive: c.Revive, reboot: c.Reboot, leave: leave}, nil
}

// commandLimit is what a command of the user may take: a server needs minutes to boot.
const commandLimit = 20 * time.Minute

// shell runs a command of the user to its end, also after Ctrl-C: half of it would leave a
// host switched off, or the cluster halted.
func shell(line string) func(context.Context, job.NodeID) error {
	return func(ctx context.Context, node job.NodeID) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), commandLimit)
		defer cancel()
		cmd := exec.CommandContext(ctx, "/bin/sh", "-c", line)
		cmd.Env = append(os.Environ(), "NODE="+string(node))
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // out of the terminal's reach
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
		cmd.WaitDelay = time.Second // what it leaves running may keep its output open
		if said, err := cmd.CombinedOutput(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
			return fmt.Errorf("%q: %w: %s", line, err, strings.TrimSpace(string(said)))
		}
		return nil
	}
}

// idle returns the nodes of a cluster on which ranks can be started, and whether the job
// would outlive the loss of one.
func idle(ctx context.Context, client *control.Client) (free []control.Node, spare bool, err error) {
	nodes, err := client.Nodes(ctx)
	if err != nil {
		return nil, false, err
	}
	nodes = slices.DeleteFunc(nodes, func(n control.Node) bool { return n.State == "dead" || n.State == "left" })
	for _, n := range nodes {
		switch {
		case len(n.Jobs) > 0:
			return nil, false, fmt.Errorf("%w: job %v runs on %s; wait for its end", ErrBusy, n.Jobs[0], n.Node)
		case n.Drained:
		case n.Role == "spare":
			spare = len(nodes) >= 3
		default:
			free = append(free, n)
		}
	}
	return free, spare, nil
}

// room returns on how many nodes the plan can be timed, with a core for every rank, and
// the error for more.
func (p *Plan) room(ctx context.Context) (most int, beyond, err error) {
	cores := min(runtime.NumCPU(), runtime.GOMAXPROCS(0)) // the second honours the limit of a container
	crowded := fmt.Errorf("%w (this machine has %d)", bench.ErrTooFewCores, cores)
	if p.Booted == nil {
		return cores, crowded, nil
	}
	free, _, err := idle(ctx, p.Booted.Client)
	if err != nil {
		return 0, nil, err
	}
	if p.Booted.Here == "" && cores <= len(free) {
		return cores, crowded, nil
	}
	for _, n := range free {
		if n.Slots < p.PerNode {
			return 0, nil, fmt.Errorf("%d ranks on %s: %w (it has %d)", p.PerNode, n.Node, bench.ErrTooFewCores, n.Slots)
		}
	}
	return len(free), fmt.Errorf("%w: %d to compute on; lam nodes lists them", ErrTooFewNodes, len(free)), nil
}

// describe says in a report what the programs ran on.
func (p *Plan) describe() string {
	if p.Booted == nil || p.Booted.Here == "" {
		return "nodes inside one machine, with one rank each"
	}
	return fmt.Sprintf("hosts, with %d of the ranks on each", p.PerNode)
}
