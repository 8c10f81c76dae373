package node

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/mpi/remote"
)

// Conn is srun's connection to an agent.
type Conn struct {
	sender[Order]
	Host string

	orders  io.Closer
	reports io.ReadCloser
	decoder *gob.Decoder
	wait    func()

	unconsumed atomic.Int64  // bytes of standard input
	progress   chan struct{} // some were consumed
	closed     chan struct{}
}

// inputWindow is how far a task may read ahead of one that does not read its standard input.
const inputWindow = 16 << 20

// Dial starts an agent on a host of the job.
//
// Expected errors: those of starting a process. Those of reaching another host come from Receive.
func Dial(ctx context.Context, host string, local bool) (*Conn, error) {
	self, err := program(local)
	if err != nil {
		return nil, err
	}
	c := &Conn{Host: host, progress: make(chan struct{}, 1), closed: make(chan struct{})}
	if local {
		return c, c.startHere(self)
	}
	in, orders := io.Pipe()
	reports, out := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		command := "exec " + usertext.ShellWord(self) + " step " + AgentFlag
		_, err := remote.Run(ctx, remote.Request{Host: host, Command: command}, in, out, os.Stderr)
		_, _ = out.CloseWithError(err), in.Close() // they cannot fail
	}()
	c.encoder, c.orders, c.reports, c.wait = gob.NewEncoder(orders), orders, reports, func() { <-ended }
	return c, nil
}

// startHere forks the agent in a session of its own, where signals to the script's group do not reach it.
// It avoids os.Process, which would add a descriptor to every checkpoint.
func (c *Conn) startHere(self string) error {
	in, orders, err1 := os.Pipe()
	reports, out, err2 := os.Pipe()
	defer closeAll(in, out)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	pid, err := syscall.ForkExec(self, []string{"lam", "step", AgentFlag}, &syscall.ProcAttr{
		Env: helperEnv(os.Environ()), Files: []uintptr{in.Fd(), out.Fd(), 2}, Sys: &syscall.SysProcAttr{Setsid: true},
	})
	if err != nil {
		closeAll(orders, reports)
		return fmt.Errorf("start %s: %w", self, err)
	}
	c.encoder, c.orders, c.reports = gob.NewEncoder(orders), orders, reports
	c.wait = func() { _, _ = syscall.Wait4(pid, nil, 0, nil) } // it has reported how it ended
	return nil
}

// program returns the lam that this process starts, on its own node or on another. That is the one at its own
// path, unless the job has resumed under an installation elsewhere and the old one is gone.
func program(local bool) (string, error) {
	self, err := os.Executable()
	if _, gone := os.Stat(self); err != nil || gone == nil {
		return self, err
	}
	if local {
		return "/proc/self/exe", nil
	}
	daemon, err := os.Readlink(remote.Agent)
	return filepath.Join(filepath.Dir(daemon), "lam"), err
}

// Send sends an order. If the agent is gone, Receive finds out.
func (c *Conn) Send(o Order) {
	o.Version = Version
	c.sender.Send(o)
}

// helperEnv keeps Go's runtime from preparing for every CPU of a large node.
func helperEnv(env []string) []string { return append([]string{"GOMAXPROCS=1"}, env...) }

// Receive returns the next report. Only one goroutine may call it.
//
// Expected errors: one for users, if the agent has failed or is gone.
func (c *Conn) Receive() (r Report, err error) {
	if c.decoder == nil {
		in := bufio.NewReader(c.reports)
		for line := ""; err == nil && !strings.HasSuffix(line, greeting); {
			line, err = in.ReadString('\n')
		}
		c.decoder = gob.NewDecoder(in)
	}
	if err == nil {
		err = c.decoder.Decode(&r)
	}
	if err != nil {
		return r, fmt.Errorf("%s: lost the step's agent: %w", c.Host, err)
	}
	if r.Problem != "" {
		return r, fmt.Errorf("%s: %s", c.Host, r.Problem)
	}
	c.unconsumed.Add(-int64(r.Consumed))
	select {
	case c.progress <- struct{}{}:
	default:
	}
	return r, nil
}

// SendInput sends standard input, and waits while the node holds too much of it. It reports whether more
// may follow.
func (c *Conn) SendInput(data []byte, end bool) bool {
	c.Send(Order{Data: data, DataEnd: end})
	for c.unconsumed.Add(int64(len(data))); !end && c.unconsumed.Load() > inputWindow; {
		select {
		case <-c.progress:
		case <-c.closed:
			return false
		}
	}
	return !end
}

// Close ends the agent with all that it has started, and waits for that.
func (c *Conn) Close() error {
	defer c.wait()
	close(c.closed)
	return errors.Join(c.orders.Close(), c.reports.Close())
}

func closeAll(files ...*os.File) {
	for _, f := range files {
		f.Close()
	}
}
