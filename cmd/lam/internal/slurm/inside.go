package slurm

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/lampause/lampause/cmd/lam/internal/batch"
	"github.com/lampause/lampause/job"
)

// Launch is Cluster for a command that starts tasks itself. The job has a pod for each node but the spares,
// with that node's name, and the command runs once, in the first.
//
// Expected errors: as Cluster.
func (a *Allocation) Launch(ctx context.Context, argv []string, spares int, options []string) (*OnNodes, error) {
	n, err := a.Cluster(ctx, batch.Command{Program: argv, PerNode: 1}, spares, nil)
	if err != nil {
		return nil, err
	}
	v, err := viewOf(n.placed.ranks, a.Env.Get)
	if err != nil {
		return nil, err
	}
	for i := range n.placed.hosts {
		n.placed.hosts[i].Slots = slices.Max(v.tasks) // a spare can stand in for any node
		if i < len(v.tasks) {
			n.placed.hosts[i].Slots = v.tasks[i]
		}
	}
	n.view, n.placed.ranks, n.On = &v, v.totalTasks(), a.steps(n.placed)
	n.args = slices.Concat(options, a.noSpare(), []string{"--launcher", job.LauncherNone, "--"}, argv)
	return n, nil
}

// Script is Launch for the batch script itself.
//
// Expected errors: as Cluster.
func (a *Allocation) Script(ctx context.Context, argv []string, spares int, options []string) (*OnNodes, error) {
	n, err := a.Launch(ctx, argv, spares, options)
	if err == nil {
		n.script = true
	}
	return n, err
}

// describe adds to a job what mpirun has no options for.
func (n *OnNodes) describe(s *job.Spec, a batch.Around) {
	s.StartDir = a.StartDir
	if n.view == nil {
		return
	}
	s.Env, s.Hostnames, s.Hosts = n.view.environ(s.Env), n.view.nodes, nil
	for _, h := range n.placed.hosts[:len(n.view.nodes)] {
		s.Hosts = append(s.Hosts, job.HostSlots{Node: job.NodeID(h.Host), Slots: h.Slots})
	}
	if n.script {
		s.Script = &job.Script{Input: pathOf(a.Stdio[0]), JoinOutput: sameFile(a.Stdio[1], a.Stdio[2])}
	}
}

// pathOf returns the path of a regular file or of /dev/null, else "".
func pathOf(f *os.File) string {
	path, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", f.Fd()))
	if err != nil || path != os.DevNull && !regular(path) {
		return ""
	}
	return path
}

func sameFile(a, b *os.File) bool {
	x, err1 := a.Stat()
	y, err2 := b.Stat()
	return err1 == nil && err2 == nil && os.SameFile(x, y)
}
