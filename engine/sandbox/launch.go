package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"github.com/lampause/lampause/intercept/view/pids"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel"
)

// waitLimit bounds the waits for init to start a process, and to end. Before it ends, the kernel frees the
// memory of all its processes.
const waitLimit = 2 * time.Minute

// readyLimit bounds the wait for an init to complete its namespaces.
const readyLimit = time.Minute

// exitLimit is how long an init may take to exit by itself, before it is killed.
const exitLimit = time.Second

// Owner is a user and a group.
type Owner struct{ UID, GID int }

// Config describes a sandbox. Only Cmd is required.
type Config struct {
	Spec
	// Cmd calls Serve. Launch adds the namespaces to its SysProcAttr, which must be set.
	Cmd   *exec.Cmd
	Owner *Owner // as for Isolate
	// Exits, in place of Wait, receives the end of every child of init. It is closed when init has died;
	// its processes may still be exiting then, and Kill waits for them.
	Exits chan<- Exit
	// KillLimit replaces the default bound of the wait for a killed init.
	KillLimit time.Duration
	// Calls is a netcall.Server.File, for Host.Network. It stays the caller's.
	Calls *os.File
}

// Sandbox is a running init with its processes. Safe for concurrent use.
type Sandbox struct {
	*pid1.Client
	Process *os.Process // init

	killLimit time.Duration
	reaped    chan struct{}
	exits     exits
}

// Isolate adds new namespaces to a, in which the caller appears as owner, or as itself if that is nil. Root
// then needs no user namespace, and so no ambient capabilities.
func Isolate(a *syscall.SysProcAttr, owner *Owner) *syscall.SysProcAttr {
	a.Cloneflags |= unix.CLONE_NEWPID | unix.CLONE_NEWNS | unix.CLONE_NEWIPC
	self := &Owner{os.Geteuid(), os.Getegid()}
	if owner == nil && self.UID == 0 {
		a.AmbientCaps = nil
		return a
	}
	owner = cmp.Or(owner, self)
	a.Cloneflags |= unix.CLONE_NEWUSER
	a.UidMappings = []syscall.SysProcIDMap{{ContainerID: owner.UID, HostID: self.UID, Size: 1}}
	a.GidMappings = []syscall.SysProcIDMap{{ContainerID: owner.GID, HostID: self.GID, Size: 1}}
	a.AmbientCaps = append(a.AmbientCaps, unix.CAP_SYS_ADMIN, unix.CAP_SETPCAP, unix.CAP_CHECKPOINT_RESTORE, unix.CAP_SYS_PTRACE, unix.CAP_SYS_TIME)
	return a
}

// Command returns a Config.Cmd that outlives ctx, has the caller's stderr, and gets no signals from its terminal.
func Command(ctx context.Context, path string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(context.WithoutCancel(ctx), path, args...)
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setpgid: true}
	return cmd
}

// Launch starts an init and returns when its namespaces are complete.
//
// Expected errors: EPERM and the like where namespaces are forbidden; those of pid1.Client.Ready.
func Launch(ctx context.Context, cfg Config) (*Sandbox, error) {
	if a := Isolate(cfg.Cmd.SysProcAttr, cfg.Owner); cfg.Host != nil || cfg.Origin != nil && cfg.Origin.Hostname != "" {
		a.Cloneflags |= unix.CLONE_NEWUTS
	}
	server, err := serverOfIDs(cfg)
	if err != nil {
		return nil, err
	}
	defer server.Close()
	spec, err := pid1.MemoryFile("spec", cfg.Spec)
	if err != nil {
		return nil, err
	}
	defer spec.Close()
	ids, err := servePIDs(cfg.PIDLimit)
	if err != nil {
		return nil, err
	}
	defer ids.Close()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("socketpair: %w", err)
	}
	theirs := os.NewFile(uintptr(pair[1]), "init")
	cfg.Cmd.ExtraFiles = []*os.File{theirs, spec, ids} // socketFD, specFD, pidsFD
	if cfg.Calls != nil {
		cfg.Cmd.ExtraFiles = append(cfg.Cmd.ExtraFiles, cfg.Calls)
	}
	// Init hides rseq(2) on old kernels. In a build with cgo, glibc would abort at its next thread.
	cfg.Cmd.Env = append(cfg.Cmd.Environ(), "GLIBC_TUNABLES=glibc.pthread.rseq=0")
	unmapped.Pass(cfg.Cmd, server)
	defer kernel.PassLastPID(cfg.Cmd)()
	in := &Sandbox{
		Client: pid1.NewClient(pair[0]), killLimit: cmp.Or(cfg.KillLimit, waitLimit), reaped: make(chan struct{}),
		exits: exits{forward: cfg.Exits, status: map[int]unix.WaitStatus{}, changed: make(chan struct{})},
	}
	started := make(chan error)
	go in.parent(cfg.Cmd, started) // ends with init
	err = <-started
	_ = theirs.Close() // init has its copy
	if err != nil {
		in.Client.Close()
		return nil, fmt.Errorf("start in new namespaces: %w", err)
	}
	in.Process = cfg.Cmd.Process
	go func() { // ends with init
		in.Receive(in.exits.note)
		// This must not wait for init to be reaped: killed processes that are traced delay that until Kill detaches them.
		in.Client.Close()
		in.exits.end()
	}()
	ctx, cancel := wait.WithTimeout(ctx, readyLimit)
	defer cancel()
	if err := in.Ready(ctx); err != nil {
		return nil, errors.Join(err, in.Kill(nil))
	}
	return in, nil
}

// servePIDs returns a connection to pids.Serve, which ends with it.
func servePIDs(limit int) (*os.File, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("socketpair: %w", err)
	}
	go pids.Serve(os.NewFile(uintptr(pair[0]), "pids"), limit)
	return os.NewFile(uintptr(pair[1]), "pids"), nil
}

// serverOfIDs returns the socket for package unmapped, or nil if init needs none or there is none. A caller that
// names an owner is in a user namespace itself.
func serverOfIDs(cfg Config) (*os.File, error) {
	if cfg.Owner == nil && os.Geteuid() != 0 {
		return unmapped.StartHere()
	}
	return unmapped.Inherited(), nil
}

// parent starts and reaps init on a thread that lives as long: a death signal is sent when the
// parent thread ends (prctl(2), PR_SET_PDEATHSIG).
func (in *Sandbox) parent(cmd *exec.Cmd, started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err := cmd.Start()
	started <- err
	if err == nil {
		_ = cmd.Wait() // its status is meaningless: it is killed
		close(in.reaped)
	}
}

// Kill ends init and with it all its processes, then calls detach, if any, and returns when they are
// gone. The order matters: processes that are killed while traced do not run again, and they count
// as gone once their tracer has detached. Killing twice is harmless.
func (in *Sandbox) Kill(detach func() error) error {
	if err := in.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill init: %w", err)
	}
	var err error
	if detach != nil {
		err = detach()
	}
	return errors.Join(in.awaitEnd(), err)
}

// Close kills everything in the namespaces and waits for init to end. Init gets the time to kill its processes
// itself: if it died first, they would see their intercepted calls fail, and report that.
func (in *Sandbox) Close() error {
	in.HangUp()
	select {
	case <-in.reaped:
	case <-time.After(exitLimit):
	}
	return in.Kill(nil)
}

// PID returns init's pid as the caller sees it.
func (in *Sandbox) PID() int { return in.Process.Pid }

func (in *Sandbox) awaitEnd() error {
	select {
	case <-in.reaped:
		return nil
	case <-time.After(in.killLimit):
		return fmt.Errorf("init %d does not end within %v: one of its processes may be waiting for a file server", in.Process.Pid, in.killLimit)
	}
}
