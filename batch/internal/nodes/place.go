package nodes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/lamd/boot/local"
	"github.com/lampause/lampause/mpirun"
)

// Caller is the lam in whose job the cluster runs.
type Caller struct {
	Env  paths.Env
	Note func(format string, args ...any) // prints a line for the user
	// Process describes this process to mpirun, and catches signals until release is called.
	Process func(name string) (p mpirun.Process, release func(), err error)
}

// NoSpare returns the options of mpirun for a loss without a spare. A batch system never gives back a node
// that it has given up: to wait for one would only use up the time of the others.
func (c Caller) NoSpare() []string {
	if c.Env.Get("LAM_NO_SPARE") != "" {
		return nil
	}
	return []string{"--no-spare", "abort"}
}

// AnyProgram is the Command of a script until Start: mpirun wants one even to follow a restart.
func AnyProgram() []string { return []string{"/bin/sh"} }

// ForScript returns the engine for a batch script on the hosts of a run, of which the last are spares. The script
// has the slots of the others. options are passed to mpirun.
//
// Expected errors: one for users, if the spares leave no host; those of Allocation.Launch.
func (c Caller) ForScript(ctx context.Context, a system.Allocation, all []system.Host, spares int, options []string) (*Engine, error) {
	used := len(all) - spares
	if used < 1 {
		return nil, fmt.Errorf("the job has %d nodes, and %d spares leave none for ranks", len(all), spares)
	}
	launch, err := a.Launch(ctx, all)
	if err != nil {
		return nil, err
	}
	all = slices.Clone(all)
	n := &Engine{Caller: c, Allocation: a, Pods: all[:used], Ranks: len(system.SlotsOf(all[:used])), Command: AnyProgram(), Script: true}
	n.Args = slices.Concat(options, c.NoSpare(), []string{"--launcher", job.LauncherNone, "--"})
	most := slices.MaxFunc(n.Pods, func(a, b system.Host) int { return a.Slots - b.Slots })
	for i := used; i < len(all); i++ {
		all[i].Slots = most.Slots // a spare can stand in for any node
	}
	key := system.FileName(a.ID())
	n.SetHosts(key[:min(len(key), 24)], all, spares, launch) // the name of a server may be too long for that of a socket
	return n, nil
}

// SetHosts sets On to a cluster in directories that only the job of key has: a user's jobs may share hosts, and the hosts
// may share $TMPDIR.
func (n *Engine) SetHosts(key string, all []system.Host, spares int, launch system.Launch) {
	name := paths.BatchName(n.Env.UID, key)
	in := func(key, otherwise string) string {
		if dir := n.Env.Get(key); dir != "" {
			otherwise = dir
		}
		return filepath.Join(otherwise, name)
	}
	n.On = hosts.Options{
		Spares: spares, Version: version.Build().String(), Wait: local.DefaultWait,
		RuntimeDir: in("LAM_RUNTIME_DIR", "/tmp"), StateDir: in("LAM_STATE_DIR", n.Env.Temp) + "-state-" + paths.HostField,
		Daemon:   []string{"--hang-grace=40s"}, // a batch system suspends and resumes the nodes of a job many seconds apart
		Say:      func(string) {},              // the script's output is the program's
		Launcher: launch.Each, LaunchAll: launch.All,
	}
	for _, h := range all {
		n.On.Hosts = append(n.On.Hosts, hostfile.Entry{Host: h.Name, Slots: h.Slots})
	}
	if launch.On != nil {
		n.On.StartOn = func(host string, argv []string) []string {
			if host == all[0].Name { // this one, where the script may have taken the job's only task
				return argv
			}
			return launch.On(host, argv)
		}
	}
}

// PlacementText tells users where ranks run.
func PlacementText(all []hostfile.Entry, ranks, spares int) string {
	var names []job.NodeID
	for _, h := range all {
		names = append(names, job.NodeID(h.Host))
	}
	used := len(names) - spares
	text := fmt.Sprintf("%d ranks on %s", ranks, job.NodeList(names[:used]))
	if spares == 0 {
		return text + ", no spare: --lam-spares 1 keeps a node free"
	}
	return text + ", spare: " + job.NodeList(names[used:])
}

// Apart gives a cluster directories that no other cluster of the job uses: programs may run side by side. All
// clusters are booted from this host, so each holds a number that is free here until release. Number 1 leaves
// the directories unchanged.
func (n *Engine) Apart(ctx context.Context) (release func(), err error) {
	for i := 1; ; i++ {
		l, err := new(net.ListenConfig).Listen(ctx, "unix", fmt.Sprintf("@%s-%d", filepath.Base(n.On.RuntimeDir), i))
		if errors.Is(err, unix.EADDRINUSE) {
			continue
		}
		if i > 1 {
			n.On.RuntimeDir += fmt.Sprintf("-%d", i)
			n.On.StateDir += fmt.Sprintf("-%d", i)
		}
		return func() { _ = l.Close() }, err
	}
}
