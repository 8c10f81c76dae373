package pid1

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// Socket is the number under which an init inherits its socket.
const Socket = 3

// readyLimit bounds the wait for an init to complete its namespaces.
const readyLimit = time.Minute

// Capabilities are the ambient capabilities that an init needs in a new user namespace.
func Capabilities() []uintptr {
	return []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_SETPCAP, unix.CAP_CHECKPOINT_RESTORE, unix.CAP_SYS_PTRACE, unix.CAP_SYS_TIME}
}

// Config describes an init to launch.
type Config struct {
	// Cmd calls Serve. Its SysProcAttr asks for the namespaces; its ExtraFiles follow Socket.
	Cmd *exec.Cmd
	// Exited is called for every child of init that has ended, and then Gone for init itself.
	Exited func(pid int, status unix.WaitStatus)
	Gone   func()
	// KillLimit bounds the wait for a killed init, which ends after all its processes.
	KillLimit time.Duration
}

// Init is a running init. Safe for concurrent use.
type Init struct {
	*Client
	Process *os.Process

	killLimit time.Duration
	reaped    chan struct{}
}

// Launch starts an init and returns when its namespaces are complete.
//
// Expected errors: EPERM and the like where namespaces are forbidden; those of Client.Ready.
func Launch(ctx context.Context, cfg Config) (*Init, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("socketpair: %w", err)
	}
	theirs := os.NewFile(uintptr(pair[1]), "init")
	cfg.Cmd.ExtraFiles = append([]*os.File{theirs}, cfg.Cmd.ExtraFiles...)
	in := &Init{Client: NewClient(pair[0]), killLimit: cfg.KillLimit, reaped: make(chan struct{})}
	started := make(chan error)
	go in.parent(cfg.Cmd, started) // ends with init
	err = <-started
	_ = theirs.Close() // init has its copy
	if err != nil {
		in.Close()
		return nil, fmt.Errorf("start in new namespaces: %w", err)
	}
	in.Process = cfg.Cmd.Process
	go func() { // ends with init
		in.Receive(cfg.Exited)
		_ = in.awaitEnd() // Kill reports an init that does not end
		in.Close()
		cfg.Gone()
	}()
	ctx, cancel := context.WithTimeout(ctx, readyLimit)
	defer cancel()
	if err := in.Ready(ctx); err != nil {
		return nil, errors.Join(err, in.Kill(nil))
	}
	return in, nil
}

// parent starts and reaps init on a thread that lives as long: a death signal is sent when the
// parent thread ends (prctl(2), PR_SET_PDEATHSIG).
func (in *Init) parent(cmd *exec.Cmd, started chan<- error) {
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
func (in *Init) Kill(detach func() error) error {
	if err := in.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill init: %w", err)
	}
	var err error
	if detach != nil {
		err = detach()
	}
	return errors.Join(in.awaitEnd(), err)
}

func (in *Init) awaitEnd() error {
	select {
	case <-in.reaped:
		return nil
	case <-time.After(in.killLimit):
		return fmt.Errorf("init %d does not end within %v: one of its processes may be waiting for a file server", in.Process.Pid, in.killLimit)
	}
}
