package nodes

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpirun"
)

// describe adds to a job what mpirun has no options for.
func (n *Engine) describe(ctx context.Context, s *job.Spec, a carry.Around) (err error) {
	s.BatchJob = n.Allocation.ID()
	if n.Pods == nil {
		return nil
	}
	s.Name = strings.ToValidUTF8(n.Name[:min(len(n.Name), job.MaxNameLen)], "")
	s.Hostnames, s.Hosts = nil, nil
	for _, h := range n.Pods {
		s.Hostnames, s.Hosts = append(s.Hostnames, h.Name), append(s.Hosts, job.HostSlots{Node: job.NodeID(h.Name), Slots: h.Slots})
	}
	if n.Hostnames != nil {
		s.Hostnames = n.Hostnames
	}
	s.Env, err = n.Allocation.View(n.Pods).Apply(s.Env, (&ledger.Step{Dir: a.Step}).ScriptDir())
	if n.Script {
		s.Script = &job.Script{Input: PathOf(a.Stdio[0]), JoinOutput: sameFile(a.Stdio[1], a.Stdio[2])}
		if n.Extras != nil {
			s.Script.Servers = n.Extras.Servers(ctx)
		}
		s.Name, s.Script.Masked = "script", mask.Choose(a.Ledger, slices.Concat(s.FilesDirs, a.Dirs))
		s.Script.Outputs = make([]string, 2)
		for i, f := range a.Stdio[1:] {
			if path := PathOf(f); regular(path) {
				s.Script.Outputs[i] = path
			}
		}
		for _, c := range a.Covers {
			s.Script.Covers = append(s.Script.Covers, c.Source, c.Target)
		}
	}
	return err
}

// connect gives mpirun the program's standard streams. It returns, by descriptor, the output files that are
// rolled back with a script.
func (n *Engine) connect(p *mpirun.Process, own streams.Stdio) map[int]*outputFile {
	p.Stdin, p.Stdout, p.Stderr = own[0], own[1], own[2]
	if !n.Script {
		return nil
	}
	if PathOf(own[0]) != "" {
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

// PathOf returns the path of a regular file or of /dev/null, else "".
func PathOf(f *os.File) string {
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

func regular(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}
