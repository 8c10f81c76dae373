package container

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// mountLimit bounds the wait for a restarted server to mount its image.
const mountLimit = time.Minute

// Server is the running FUSE server of a container image.
type Server struct {
	Process
	FDs   []int             // the standard streams, and the descriptors that its arguments name
	Image *image.FileServer // the caller adds the descriptors
}

// IsServer reports whether a process runs squashfuse, and so must not be frozen.
func IsServer(pid int) bool {
	exe, _ := os.Readlink(procfs.Path(pid, "exe")) // freezing it reports the error
	return slices.Contains([]string{"squashfuse", "squashfuse_ll"}, filepath.Base(strings.TrimSuffix(exe, deletedSuffix)))
}

// checkMounted refuses servers that belong to no mount of a container.
func checkMounted(servers []Process, mounted []*Server) error {
	for _, p := range servers {
		if !slices.ContainsFunc(mounted, func(s *Server) bool { return s.PID == p.PID }) {
			return &Obstacle{PID: p.Parent, Text: "its child squashfuse does not serve the image of a running, unprivileged container", Retry: true}
		}
	}
	return nil
}

// serverOf describes the server of a mount.
func (d *differ) serverOf(m *procfs.Mount) (*image.FileServer, error) {
	for _, p := range d.servers {
		ns, err := namespacesOf(p.PID)
		text, err2 := procfs.Read(p.PID, "cmdline")
		if errors.Join(err, err2) != nil {
			return nil, inTransition(p.Parent)
		}
		args := strings.Split(strings.TrimSuffix(string(text), "\x00"), "\x00")
		if ns == d.view.namespaces && d.set.views[d.set.of[p.Parent]] == d.view && slices.Contains(args, m.Point) && d.keepsRoot() {
			s, err := describeServer(p, args)
			if err != nil {
				return nil, fmt.Errorf("server of %s: %w", m.Point, err)
			}
			d.set.Servers = append(d.set.Servers, s)
			return s.Image, nil
		}
	}
	return nil, refuse(d.view.pid, "its container has a file system of type %s at %s, which a restart could not mount: "+
		"use a plain SIF image or a directory", m.Type, m.Point)
}

func describeServer(p Process, args []string) (*Server, error) {
	own, err := procfs.ReadStatus(p.PID)
	parent, err2 := procfs.ReadStatus(p.Parent)
	if err := errors.Join(err, err2); err != nil {
		return nil, err
	}
	im := &image.FileServer{PID: own.Inner(), PPID: parent.Inner(), OwnGroup: own.InnerGroup() == own.Inner(), Args: args}
	s := &Server{Process: p, Image: im}
	var errs [3]error
	im.Exe, errs[0] = os.Readlink(procfs.Path(p.PID, "exe"))
	im.Env, errs[1] = procfs.Environ(p.PID)
	s.FDs, errs[2] = procfs.FDs(p.PID)
	im.Exe = strings.TrimSuffix(im.Exe, deletedSuffix) // an upgraded one will do
	s.FDs = slices.DeleteFunc(s.FDs, func(fd int) bool { return fd > 2 && !slices.Contains(args, "/proc/self/fd/"+strconv.Itoa(fd)) })
	if err := errors.Join(errs[:]...); err != nil || slices.ContainsFunc(s.FDs, func(fd int) bool { return fd > 2 }) {
		return s, err
	}
	return nil, refuse(p.Parent, "squashfuse is supported only as Apptainer starts it, with the image as a descriptor")
}

// startServer runs the server of a mount, and waits until it has mounted its image.
func (b *Builder) startServer(ctx context.Context, m *image.Mount) error {
	s := m.Server
	i := slices.IndexFunc(b.Members, func(p Member) bool { return p.Image.PID == s.PPID })
	if i < 0 {
		return fmt.Errorf("%w: its server has no parent", image.ErrCorrupt)
	}
	f, err := b.Members[i].Frozen.CloneProcess(ctx, ptrace.CloneArgs{ExitSignal: unix.SIGCHLD, SetTID: []int{s.PID}})
	if err != nil {
		return err
	}
	if err := b.execServer(ctx, f, s); err != nil {
		return errors.Join(err, f.Kill())
	}
	b.servers = append(b.servers, f.PID)
	ctx, cancel := context.WithTimeout(ctx, mountLimit)
	defer cancel()
	for {
		mounts, err := procfs.Mounts(b.Members[i].Frozen.PID)
		if err != nil || procfs.MountTable(mounts).At(m.Point).Point == m.Point {
			return err
		}
		if ptrace.Ended(f.PID) {
			return fmt.Errorf("%w: %s has failed: check the image, and that this node lets you use /dev/fuse", image.ErrMismatch, s.Exe)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", s.Exe, ctx.Err())
		case <-time.After(2 * time.Millisecond):
		}
	}
}

// execServer turns a new process into the running server.
func (b *Builder) execServer(ctx context.Context, f *ptrace.Frozen, s *image.FileServer) error {
	var ours, numbers []int
	for _, fd := range s.FDs {
		ours, numbers = append(ours, b.FD(fd.Desc)), append(numbers, fd.Num)
	}
	theirs, err := f.Receive(ctx, ours)
	if err != nil {
		return err
	}
	calls, free := f.Batch(f.Leader()), slices.Max(slices.Concat(theirs, numbers, []int{0}))+1
	for i, fd := range theirs { // out of the way first
		calls.Call(unix.SYS_DUP3, uint64(fd), uint64(free+i), 0)
	}
	for i, fd := range numbers {
		calls.Call(unix.SYS_DUP3, uint64(free+i), uint64(fd), 0)
	}
	if s.OwnGroup {
		calls.Call(unix.SYS_SETPGID, 0, 0)
	}
	if err := errors.Join(calls.Run(ctx), f.CloseOthers(ctx, numbers)); err != nil {
		return err
	}
	if err := f.Exec(ctx, s.Exe, s.Args, s.Env); err != nil {
		return err
	}
	f.SetSigMask(f.Leader(), 0)
	return f.Thaw(ctx)
}

// KillServers ends the servers that Build has started.
//
// Precondition: their parents are still frozen, so the pids have not been reused.
func (b *Builder) KillServers() {
	for _, pid := range b.servers {
		_ = unix.Kill(pid, unix.SIGKILL) // it may have ended
	}
	b.servers = nil
}
