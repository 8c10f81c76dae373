package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch"
	"github.com/lampause/lampause/cmd/lam/internal/cli/fileflags"
	"github.com/lampause/lampause/internal/host/version"
	"github.com/lampause/lampause/lamd/hosts"
	"github.com/lampause/lampause/lamd/local"
)

// several reports whether a program is to run in a job with more than one node, and not
// on one of them alone.
func (a *App) several(c batch.Command) bool {
	n, err := strconv.Atoi(a.Env.Get("SLURM_JOB_NUM_NODES"))
	return err == nil && n > 1 && c.Nodes != "1"
}

// srunNodes runs a program on the nodes of a job, as mpirun does, on a cluster that lasts
// as long as one run of the program. Each node of it is a step of the job, and so is the process that carries
// the program from run to run: it runs args again, with o.stdio.
func (a *App) srunNodes(ctx context.Context, o *batchOptions, c batch.Command, args []string) error {
	slurm, _ := batch.NewSlurm(a.Env.Get)
	living, err := slurm.Nodes(ctx)
	if err != nil {
		living = "" // a busy Slurm: the nodes themselves will tell
	}
	placed, err := spreadOver(c, o.spares, living, a.Env.Get)
	if err != nil {
		return usage("%v", err)
	}
	on, err := a.steps(placed)
	if err != nil {
		return err
	}
	if on.Ports, err = hosts.ParsePorts(o.ports); err != nil {
		return usage("--lam-ports: %v", err)
	}
	if o.stdio != "" {
		release, err := a.apart(ctx, &on)
		if err != nil {
			return err
		}
		defer release()
		o.cluster = &onNodes{a: a, on: on, args: append(fileflags.ScopeArgs(o.scope), a.command(c, placed)...), ranks: placed.ranks}
		o.cluster.warning = placed.crowded(a.Env.Get, runtime.NumCPU())
		return a.batch(ctx, o, c.Program)
	}
	if err := a.heeded(c); err != nil {
		return err
	}
	if !o.quiet {
		a.note("%s", placed)
	}
	if len(placed.hosts) > 2 && slurm.EndsWithNode(ctx) {
		a.note("unless it was submitted with --no-kill, Slurm ends the job when a node dies: add the line #SBATCH --no-kill")
	}
	if inMemory(on.StateDir) {
		a.note("checkpoints are in memory, in %s, and take that of the job: if ranks may need it later, set LAM_STATE_DIR to a directory on a disk of each node", filepath.Dir(on.StateDir))
	}
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	return a.throughStep(ctx, o, func(offer string) []string {
		line := append(slices.Clone(on.Launcher), a.Env.Get("SLURMD_NODENAME"), "env")
		return slices.Concat(line, ofScript(os.Environ()), []string{exe, "srun", "--lam-stdio=" + offer}, args)
	})
}

// inMemory reports whether a directory is in memory, or will be.
func inMemory(dir string) bool {
	var fs unix.Statfs_t
	err := unix.Statfs(dir, &fs)
	if errors.Is(err, unix.ENOENT) {
		return inMemory(filepath.Dir(dir))
	}
	return err == nil && (fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC)
}

// ofScript returns the variables that Slurm sets for a job's script. In a step they have other
// values.
func ofScript(environ []string) (all []string) {
	for _, v := range environ {
		if strings.HasPrefix(v, "SLURM_") && !strings.HasPrefix(v, "SLURM_JWT=") { // that is a secret
			all = append(all, v)
		}
	}
	return all
}

// heeded refuses srun options that cannot safely be ignored, and names others that have no effect.
//
// Expected errors: one for users.
func (a *App) heeded(c batch.Command) error {
	var idle []string
	for _, name := range c.Others {
		switch name {
		case "chdir":
			return usage("srun option --chdir: on several nodes, write \"cd DIR\" before lam srun")
		case "export":
			return usage("srun option --export: on several nodes, write \"VAR=VALUE lam srun\"")
		case "overcommit", "O":
			return usage("srun option --overcommit: on several nodes, ranks that wait for each other need a core each")
		}
		idle = append(idle, strings.Repeat("-", min(len(name), 2))+name)
	}
	if len(idle) > 0 {
		a.note("on several nodes %s has no effect", strings.Join(idle, ", "))
	}
	return nil
}

// command returns the arguments of mpirun for what srun was to run. Slurm never gives a lost
// node back to a job: to wait for one would only use up the time of the others.
func (a *App) command(c batch.Command, s spread) (args []string) {
	if a.Env.Get("LAM_NO_SPARE") == "" {
		args = append(args, "--no-spare", "abort")
	}
	if isLauncher(c.Program[0]) {
		return append(args, c.Program[1:]...)
	}
	return append(append(args, "-n", strconv.Itoa(s.ranks)), c.Program...)
}

// steps describes a cluster on the nodes of the job, in directories that no other job has:
// a user's jobs may share hosts. Its pods have TAP links, as clusters that share a host
// cannot both have the port of VXLAN.
func (a *App) steps(s spread) (hosts.Options, error) {
	name := fmt.Sprintf("lam-%d-%s", a.Env.UID, a.Env.Get("SLURM_JOB_ID"))
	in := func(key, otherwise string) string {
		if dir := a.Env.Get(key); dir != "" {
			otherwise = dir
		}
		return filepath.Join(otherwise, name)
	}
	o := hosts.Options{
		Hosts: s.hosts, Spares: s.spares, Network: "tap", Version: version.Build().String(), Wait: local.DefaultWait,
		RuntimeDir: in("LAM_RUNTIME_DIR", "/tmp"), StateDir: in("LAM_STATE_DIR", a.Env.Temp) + "-state",
		Say: func(string) {}, // the script's output is the program's
		// A step has all that the job has on its host, unless it asks for less, as by these variables.
		Launcher: append(without(exactVariables()),
			"srun", "--overlap", "--nodes=1", "--ntasks=1", "--mem=0",
			"--no-kill", "--kill-on-bad-exit=0", "--wait=0", "--cpu-bind=none", "--mpi=none", "--export=ALL", "--nodelist",
		),
	}
	if a.Env.Get("SLURMD_NODENAME") == "" {
		return o, usage("this is no node of the job: run the script with sbatch, or the command with srun --overlap --nodes=1 --ntasks=1 --pty")
	}
	pods, err := a.podRange("")
	if err != nil {
		return o, err
	}
	o.Daemon = podRangeArgs(pods)
	o.Lamd, err = a.lamd()
	return o, err
}

// apart gives a cluster directories that no other cluster of the job uses: programs may run side by side. All
// clusters are booted from this host, so each holds a number that is free here until release. Number 1 leaves
// the directories unchanged.
func (a *App) apart(ctx context.Context, on *hosts.Options) (release func(), err error) {
	for n := 1; ; n++ {
		l, err := new(net.ListenConfig).Listen(ctx, "unix", fmt.Sprintf("@lam-%d-%s-%d", a.Env.UID, a.Env.Get("SLURM_JOB_ID"), n))
		if errors.Is(err, unix.EADDRINUSE) {
			continue
		}
		if n > 1 {
			on.RuntimeDir += fmt.Sprintf("-%d", n)
			on.StateDir += fmt.Sprintf("-%d", n)
		}
		return func() { _ = l.Close() }, err
	}
}

// oneEnd merges into signals the notice of the batch system, which may signal the nodes, this process, or
// both. The second SIGTERM is left out: it would kill the ranks before they can end.
func oneEnd(ctx context.Context, signals <-chan os.Signal, told <-chan struct{}) <-chan os.Signal {
	out := make(chan os.Signal)
	go func() {
		ending := false
		for {
			s := os.Signal(syscall.SIGTERM)
			select {
			case <-told:
			case s = <-signals:
			case <-ctx.Done():
				return
			}
			if s == syscall.SIGTERM && ending {
				continue
			}
			ending = ending || s == syscall.SIGTERM
			select {
			case out <- s:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}
