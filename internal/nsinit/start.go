package nsinit

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/pid1"
	"github.com/lampause/lampause/journal/witness"
)

// killLimit bounds the wait for init to end. The kernel first frees the memory of all programs.
const killLimit = 2 * time.Minute

// Namespace is a running init with its programs.
type Namespace struct {
	client *pid1.Init

	mu     sync.Mutex
	exits  map[int]unix.WaitStatus
	exited chan struct{} // closed and renewed at every exit
	gone   bool          // no more exits will be reported
}

// Start makes namespaces and runs argv in them as init: a command that calls
// Serve, usually the running program itself under a hidden name. Its stderr is
// the caller's.
//
// Expected errors: EPERM and the like where user namespaces are forbidden.
func Start(ctx context.Context, argv, env []string) (*Namespace, error) {
	cmd := exec.CommandContext(context.WithoutCancel(ctx), argv[0], argv[1:]...)
	cmd.Env, cmd.Stderr, cmd.SysProcAttr = env, os.Stderr, attributes()
	n := &Namespace{exits: map[int]unix.WaitStatus{}, exited: make(chan struct{})}
	var err error
	if n.client, err = pid1.Launch(ctx, pid1.Config{Cmd: cmd, Exited: n.noteExit, Gone: n.noteGone, KillLimit: killLimit}); err != nil {
		return nil, fmt.Errorf("nsinit: %w", err)
	}
	return n, nil
}

// attributes asks for new namespaces; root needs no user namespace. Init sees the end of the
// caller on its socket.
func attributes() *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWPID | unix.CLONE_NEWNS | unix.CLONE_NEWIPC, Setpgid: true}
	uid, gid := os.Geteuid(), os.Getegid()
	if uid == 0 {
		return a
	}
	a.Cloneflags |= unix.CLONE_NEWUSER
	a.UidMappings = []syscall.SysProcIDMap{{ContainerID: uid, HostID: uid, Size: 1}}
	a.GidMappings = []syscall.SysProcIDMap{{ContainerID: gid, HostID: gid, Size: 1}}
	a.AmbientCaps = pid1.Capabilities()
	return a
}

func (n *Namespace) noteExit(pid int, status unix.WaitStatus) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.exits[pid] = status
	close(n.exited)
	n.exited = make(chan struct{})
}

func (n *Namespace) noteGone() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.gone = true
	close(n.exited)
}

// Spec is a program to start. Its descriptors are those passed with the Spec, numbered from 0; it
// has no others.
type Spec struct {
	PID     int // wanted inside, 0 = any; the next free one when a thread has it
	Path    string
	Argv    []string
	Env     []string
	Dir     string
	Stopped bool // before its first instruction, as by SIGSTOP
	Seed    bool // as in pid1.Spec
	// Inherited are descriptors above 2, by number, for a program that is given three others.
	Inherited map[int]*os.File
}

// Program is a process that Spawn started.
type Program struct {
	Inner int // pid inside
	PID   int // pid as the caller sees it
	Pidfd *os.File
}

// Spawn starts a program with the given descriptors as 0, 1, 2, ...; the
// files stay the caller's, who also closes Pidfd.
//
// Expected errors: an errno of execve (ENOENT, EACCES, ...), wrapped.
func (n *Namespace) Spawn(ctx context.Context, s Spec, files ...*os.File) (*Program, error) {
	numbers := slices.Sorted(maps.Keys(s.Inherited))
	for _, num := range numbers {
		files = append(slices.Clip(files), s.Inherited[num])
	}
	p, err := n.client.Start(ctx, pid1.Spec{
		PID: s.PID, Nearby: true, Path: s.Path, Argv: s.Argv, Env: s.Env, Dir: s.Dir, Umask: -1, Stopped: s.Stopped, Seed: s.Seed, Numbers: numbers,
	}, files...)
	if err != nil {
		return nil, fmt.Errorf("nsinit: spawn %s: %w", s.Path, err)
	}
	return &Program{Inner: p.Inner, PID: p.Outer, Pidfd: p.Pidfd}, nil
}

// SetClocks makes the clocks of programs that are started from now on continue from c, as
// pid1.Client.SetClocks does.
func (n *Namespace) SetClocks(ctx context.Context, c pid1.Clocks) (note string, err error) {
	if note, err = n.client.SetClocks(ctx, c); err != nil {
		return "", fmt.Errorf("nsinit: %w", err)
	}
	return note, nil
}

// Files sends an order to the file witness. The Open order must come before any program is started.
//
// Expected errors: those of witness.Ask.
func (n *Namespace) Files(ctx context.Context, o witness.Order) (witness.Answer, error) {
	return witness.Ask(ctx, n.client, o)
}

// Wait waits until the process with the given pid inside has ended, and
// returns its wait status. It also knows processes that were cloned into the
// namespace as children of init.
//
// Expected errors: ctx's; one that says that init is gone.
func (n *Namespace) Wait(ctx context.Context, inner int) (unix.WaitStatus, error) {
	for {
		n.mu.Lock()
		status, ok := n.exits[inner]
		changed, gone := n.exited, n.gone
		if ok {
			delete(n.exits, inner)
		}
		n.mu.Unlock()
		if ok {
			return status, nil
		}
		if gone {
			return 0, fmt.Errorf("nsinit: %w", pid1.ErrGone)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// PID returns init's pid as the caller sees it.
func (n *Namespace) PID() int { return n.client.Process.Pid }

// Close kills everything in the namespaces and waits for init to end.
func (n *Namespace) Close() error { return n.client.Kill(nil) }
