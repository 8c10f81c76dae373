package launch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/pid1"
)

// ended is the end of a process of the pod, by its number there.
type ended struct {
	pid    int
	status unix.WaitStatus
}

// initClient is the supervisor's side of pod-init. Safe for concurrent use.
type initClient struct {
	peer  *pid1.Init
	exits chan ended // closed when pod-init is gone
}

// initArgs are the arguments of the program that make it pod-init.
func initArgs() []string { return []string{"podinit"} }

// Owner is the job's owner, as the ranks see it.
type Owner struct{ UID, GID int }

// startInit starts pod-init in new namespaces and returns when they are set up. log takes its
// output. pod-init is killed when ctx ends, and by the kernel when this process ends.
func startInit(ctx context.Context, conf initConf, id Owner, log *os.File) (*initClient, error) {
	file, err := pid1.MemoryFile("conf", conf)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // pod-init has its copy
	cmd := exec.CommandContext(ctx, "/proc/self/exe", initArgs()...)
	cmd.Env = kernel.PassWithout("GOMAXPROCS=4", "HOME=/", "PATH=/usr/local/bin:/usr/bin:/bin")
	cmd.Dir = "/"
	cmd.Stdout, cmd.Stderr = log, log
	cmd.ExtraFiles = []*os.File{file} // number initConfFD
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWPID | unix.CLONE_NEWNS | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: id.UID, HostID: 0, Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: id.GID, HostID: 0, Size: 1}},
		AmbientCaps: pid1.Capabilities(),
		Pdeathsig:   unix.SIGKILL,
		Setsid:      true,
	}
	exits := make(chan ended, 64)
	peer, err := pid1.Launch(ctx, pid1.Config{
		Cmd: cmd, KillLimit: initGone, Gone: func() { close(exits) },
		Exited: func(pid int, status unix.WaitStatus) { exits <- ended{pid: pid, status: status} },
	})
	if err != nil {
		return nil, fmt.Errorf("pod-init did not start: %w (see %s)", err, log.Name())
	}
	return &initClient{peer: peer, exits: exits}, nil
}

// ErrGone says that pod-init, and so the pod, has ended.
var ErrGone = errors.New("pod-init is gone")

// start starts a process with descriptors fds as its 0, 1, 2, ... If a thread has the wanted process
// number, the next ones are tried: the number only has to be high and known.
//
// Expected errors: ErrGone; ctx.Err(); *pid1.Error with what pod-init said.
func (c *initClient) start(ctx context.Context, spec pid1.Spec, fds ...*os.File) (pid1.Process, error) {
	spec.Nearby = true
	p, err := c.peer.Start(ctx, spec, fds...)
	return p, initFailure(err)
}

// signal sends a signal to every process of the pod but pod-init.
func (c *initClient) signal(ctx context.Context, sig unix.Signal) error {
	_ = c.peer.Process.Signal(unix.SIGCONT) // it may have been stopped; if it has ended, the call reports that
	return initFailure(c.peer.Signal(ctx, sig))
}

// stopAt hands pod-init the timer of Config.Alarm.
func (c *initClient) stopAt(ctx context.Context, alarm func() (*os.File, error)) error {
	timer, err := alarm()
	if err != nil {
		return err
	}
	return initFailure(c.peer.StopAt(ctx, timer))
}

// initFailure words an error of the client; errors that pod-init itself reported are left unchanged.
func initFailure(err error) error {
	var said *pid1.Error
	switch {
	case err == nil, errors.As(err, &said):
		return err
	case errors.Is(err, pid1.ErrGone):
		return ErrGone
	}
	return fmt.Errorf("pod-init: %w", err)
}

// initGone bounds the end of a killed pod-init: the kernel first ends every
// process of its pid namespace.
const initGone = 8 * time.Second
