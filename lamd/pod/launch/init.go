package launch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/pid1"
)

// ended is the end of a process of the pod, by its number there.
type ended struct {
	pid    int
	status unix.WaitStatus
}

// initClient is the supervisor's side of pod-init. Safe for concurrent use.
type initClient struct {
	cmd   *exec.Cmd
	peer  *pid1.Client
	exits chan ended    // closed when pod-init is gone
	gone  chan struct{} // closed when pod-init has been reaped
}

// initArgs are the arguments of the program that make it pod-init.
func initArgs() []string { return []string{"podinit"} }

// Owner is the job's owner, as the ranks see it.
type Owner struct{ UID, GID int }

// startInit starts pod-init in new namespaces and returns when they are set up. log takes its
// output. pod-init is killed when ctx ends, and by the kernel when this process ends.
func startInit(ctx context.Context, conf initConf, id Owner, log *os.File) (*initClient, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("pod-init: socketpair: %w", err)
	}
	theirs := os.NewFile(uintptr(pair[1]), "podinit")
	defer func() { _ = theirs.Close() }() // pod-init has its copy
	file, err := pid1.MemoryFile("conf", conf)
	if err != nil {
		return nil, errors.Join(err, unix.Close(pair[0]))
	}
	defer func() { _ = file.Close() }() // pod-init has its copy
	cmd := exec.CommandContext(ctx, "/proc/self/exe", initArgs()...)
	cmd.Env = []string{"GOMAXPROCS=4", "HOME=/", "PATH=/usr/local/bin:/usr/bin:/bin"}
	cmd.Dir = "/"
	cmd.Stdout, cmd.Stderr = log, log
	cmd.ExtraFiles = []*os.File{theirs, file} // numbers initSock, initConfFD
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWPID | unix.CLONE_NEWNS | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: id.UID, HostID: 0, Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: id.GID, HostID: 0, Size: 1}},
		AmbientCaps: []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_SETPCAP, unix.CAP_CHECKPOINT_RESTORE, unix.CAP_SYS_PTRACE, unix.CAP_SYS_TIME},
		Pdeathsig:   unix.SIGKILL,
		Setsid:      true,
	}
	c := &initClient{cmd: cmd, peer: pid1.NewClient(pair[0]), exits: make(chan ended, 64), gone: make(chan struct{})}
	if err := c.launch(); err != nil {
		c.peer.Close()
		return nil, fmt.Errorf("pod-init: %w", err)
	}
	go c.receive() // ends with pod-init
	if err := theirs.Close(); err != nil {
		return nil, errors.Join(err, c.kill(nil))
	}
	if err := c.peer.Ready(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("pod-init did not start: %w (see %s)", err, log.Name()), c.kill(nil))
	}
	return c, nil
}

// launch starts the command from a thread of its own, which lives as long as
// pod-init: the death signal is sent when the parent *thread* ends (prctl(2),
// PR_SET_PDEATHSIG). The thread also waits for pod-init.
func (c *initClient) launch() error {
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		err := c.cmd.Start()
		started <- err
		if err != nil {
			return
		}
		_ = c.cmd.Wait() // its status is meaningless: it is killed
		close(c.gone)
	}()
	return <-started
}

// receive reads the messages of pod-init until it is gone.
func (c *initClient) receive() {
	defer close(c.exits)
	c.peer.Receive(func(pid int, status unix.WaitStatus) { c.exits <- ended{pid: pid, status: status} })
	<-c.gone
	c.peer.Close()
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
	_ = c.cmd.Process.Signal(unix.SIGCONT) // it may have been stopped; if it has ended, the call reports that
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

// kill ends pod-init and with it every process of the pod, then calls letGo, and returns when they
// are gone. The order matters: processes that are killed while traced do not run again, and they
// count as gone once their tracer has detached.
func (c *initClient) kill(letGo func() error) error {
	if err := c.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill pod-init: %w", err)
	}
	var err error
	if letGo != nil {
		err = letGo()
	}
	t := time.NewTimer(initGone)
	defer t.Stop()
	select {
	case <-c.gone:
		return err
	case <-t.C:
		return errors.Join(fmt.Errorf("pod-init %d does not end", c.cmd.Process.Pid), err)
	}
}
