package mpirun

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/lampause/lampause/internal/api/private"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// lamBeside returns the program lam that is installed with this one, "" for none.
func lamBeside() string {
	exe, err := os.Executable()
	lam := filepath.Join(filepath.Dir(exe), "lam")
	if err != nil || executable(lam) != nil {
		return ""
	}
	return lam
}

// needsPrivate reports whether the job has to bring its own cluster. One that was booted
// and does not answer is not replaced, and in an allocation lam srun boots it.
func (p Process) needsPrivate() bool {
	if p.lam == "" || p.Begun != nil || p.allocated() || len(p.Dirs.Nodes()) > 0 {
		return false
	}
	_, err := os.Lstat(p.Dirs.ClusterFile())
	return errors.Is(err, fs.ErrNotExist)
}

// run runs the job of a command line to its end, on the booted cluster or a private one.
func (p Process) run(ctx context.Context, args []string, o options, spec job.Spec) int {
	if !o.private {
		return p.submit(ctx, o, spec)
	}
	r := private.Request{Hosts: o.hosts, Ranks: spec.Processes(), Spares: spec.Spares}
	for i, e := range r.Hosts { // without -n, a host that has no number gets one rank
		if at := slices.IndexFunc(spec.Hosts, func(h job.HostSlots) bool { return string(h.Node) == e.Host }); at >= 0 {
			r.Hosts[i].Slots = spec.Hosts[at].Slots
		}
	}
	var c *private.Cluster
	early, err := p.untilTwice(ctx, func(ctx context.Context) (err error) {
		c, err = private.Boot(ctx, p.lam, r, p.Stderr)
		return err
	})
	if errors.As(err, new(private.NoNetworkError)) && len(early) == 0 && p.needsNoCluster(ctx, o) {
		err = p.toBatch(ctx, o, &spec, args)
	}
	if err != nil {
		return p.complain(err)
	}
	defer c.Halt()
	for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		if slices.Contains(early, os.Signal(s)) {
			return 128 + int(s)
		}
	}
	if p.nohup {
		signal.Ignore(syscall.SIGHUP)
	}
	p.Dirs, spec.Hosts = c.Dirs, c.Hosts
	return p.submit(ctx, o, spec)
}

// privateNotice says where a job on a private cluster runs, and what it is protected from.
func privateNotice(spec *job.Spec, runtime string) string {
	where := "this machine"
	if len(spec.Hosts) > 0 {
		where = "the named hosts"
	}
	protection := "it survives the loss of a node"
	switch {
	case spec.CkptInterval == 0:
		protection = "it has no checkpoints"
	case spec.OnFailure == job.OnFailureAbort || len(spec.Hosts) == 0:
		protection = "it is checkpointed, but stops if a node is lost"
	case !slices.ContainsFunc(spec.Hosts, func(h job.HostSlots) bool { return h.Spare }):
		protection = "it is checkpointed, but has no spare for a lost node (--spares 1)"
	}
	return fmt.Sprintf("the job gets a private cluster on %s (LAM_RUNTIME_DIR=%s): %s", where, usertext.ShellWord(runtime), protection)
}
