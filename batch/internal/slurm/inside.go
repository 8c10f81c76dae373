package slurm

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/rerun"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/internal/mask"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpirun"
)

// launch is Cluster for a command that starts tasks itself. The job has a pod for each node but the spares,
// with that node's name, and the command runs once, in the first.
//
// Expected errors: as Cluster.
func (a *Allocation) launch(ctx context.Context, argv []string, spares int, options []string) (*OnNodes, error) {
	n, err := a.Cluster(ctx, rerun.Command{Program: argv, PerNode: 1}, spares, nil)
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
	n.view, n.placed.ranks, n.placed.moved, n.On = &v, v.totalTasks(), v.moved, a.steps(n.placed)
	n.args, n.command = slices.Concat(options, a.noSpare(), []string{"--launcher", job.LauncherNone, "--"}), argv
	return n, nil
}

// Script is launch for the batch script itself. The command is the program that Start gets.
//
// Expected errors: as Cluster.
func (a *Allocation) Script(ctx context.Context, spares int, options []string) (*OnNodes, error) {
	anyProgram := []string{"/bin/sh"} // mpirun wants one even to follow a restart
	n, err := a.launch(ctx, anyProgram, spares, options)
	if err == nil {
		n.script = true
	}
	return n, err
}

// describe adds to a job what mpirun has no options for.
func (n *OnNodes) describe(ctx context.Context, s *job.Spec, a carry.Around) {
	s.StartDir, s.BatchJob = a.StartDir, n.a.system().ID()
	if n.view == nil {
		return
	}
	s.Name = strings.ToValidUTF8(n.name[:min(len(n.name), job.MaxNameLen)], "")
	s.Env, s.Hostnames, s.Hosts = n.view.environ(s.Env), n.view.nodes, nil
	for _, h := range n.placed.hosts[:len(n.view.nodes)] {
		s.Hosts = append(s.Hosts, job.HostSlots{Node: job.NodeID(h.Host), Slots: h.Slots})
	}
	if n.script {
		s.Script = &job.Script{Input: pathOf(a.Stdio[0]), JoinOutput: sameFile(a.Stdio[1], a.Stdio[2]), Servers: n.servers(ctx)}
		s.Name, s.Script.Masked = "script", mask.Choose(a.Ledger, slices.Concat(s.FilesDirs, a.Dirs))
		for _, f := range a.Stdio[1:] {
			if path := pathOf(f); regular(path) {
				s.Script.Outputs = append(s.Script.Outputs, filepath.Base(path))
			}
		}
		for _, c := range a.Covers {
			s.Script.Covers = append(s.Script.Covers, c.Source, c.Target)
		}
	}
}

// connect gives mpirun the program's standard streams. It returns, by descriptor, the output files that are
// rolled back with a script.
func (n *OnNodes) connect(p *mpirun.Process, own streams.Stdio) map[int]*outputFile {
	p.Stdin, p.Stdout, p.Stderr = own[0], own[1], own[2]
	if !n.script {
		return nil
	}
	if pathOf(own[0]) != "" {
		p.Stdin = nil // the script opens the file itself
	}
	files := map[int]*outputFile{}
	for fd, to := range []*io.Writer{1: &p.Stdout, 2: &p.Stderr} {
		switch {
		case to == nil || !regular(fdPath(own[fd])):
		case fd == 2 && sameFile(own[1], own[2]):
			*to = struct{ io.Writer }{files[1]} // messages only
		default:
			files[fd] = newOutputFile(own[fd], p.Earlier.Printed[control.Stream{FD: fd}])
			*to = files[fd]
		}
	}
	return files
}

func fdPath(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// pathOf returns the path of a regular file or of /dev/null, else "".
func pathOf(f *os.File) string {
	path, err := os.Readlink(fdPath(f))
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
