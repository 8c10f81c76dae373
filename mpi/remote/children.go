package remote

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// children starts processes and reaps them. It avoids os.Process, which would add a descriptor and a thread
// per child to every checkpoint. Safe for concurrent use.
type children struct {
	mu    sync.Mutex
	begun *sync.Cond                   // there is a child
	ends  map[int]chan unix.WaitStatus // of those that start returned
}

// newChildren reaps until the process ends.
func newChildren() *children {
	c := &children{ends: map[int]chan unix.WaitStatus{}}
	c.begun = sync.NewCond(&c.mu)
	go c.reap()
	return c
}

// start starts a process with files as its standard streams, in a process group of its
// own. Its wait status arrives on the channel.
//
// Expected errors: those of fork and execve.
func (c *children) start(argv []string, dir string, files ...*os.File) (int, <-chan unix.WaitStatus, error) {
	attr := &syscall.ProcAttr{Dir: dir, Env: os.Environ(), Sys: &syscall.SysProcAttr{Setpgid: true}}
	for _, f := range files {
		attr.Files = append(attr.Files, f.Fd())
	}
	c.mu.Lock()
	defer c.mu.Unlock() // reap waits, should the process end at once
	pid, err := syscall.ForkExec(argv[0], argv, attr)
	if err != nil {
		return 0, nil, fmt.Errorf("start %s: %w", argv[0], err)
	}
	end := make(chan unix.WaitStatus, 1)
	c.ends[pid] = end
	c.begun.Signal()
	return pid, end, nil
}

func (c *children) reap() {
	for {
		var ws unix.WaitStatus
		pid, err := unix.Wait4(-1, &ws, 0, nil)
		switch {
		case errors.Is(err, unix.ECHILD):
			c.mu.Lock()
			for len(c.ends) == 0 {
				c.begun.Wait()
			}
			c.mu.Unlock()
		case err == nil:
			c.mu.Lock()
			if end := c.ends[pid]; end != nil {
				end <- ws
				delete(c.ends, pid)
			}
			c.mu.Unlock()
		}
	}
}

// exitStatus converts a wait status as a shell does.
func exitStatus(ws unix.WaitStatus) int {
	if ws.Signaled() {
		return 128 + int(ws.Signal())
	}
	return ws.ExitStatus()
}
