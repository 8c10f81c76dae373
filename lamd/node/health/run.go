package health

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/scheduler"
)

// Exit statuses of a shell whose command did not start.
const (
	notExecutable = 126
	notFound      = 127
)

const (
	nodeVariable = "LAM_NODE"
	reasonMax    = 200         // bytes
	drainMax     = time.Second // for the output that a check's background processes keep open
)

// runner runs a check, one at a time.
type runner struct {
	Check
	node scheduler.NodeRef
	last chan struct{} // closed when the previous run has ended; nil before the first
}

// run runs the check once. It returns in time even if the check cannot be killed, as on a failing disk.
func (r *runner) run(ctx context.Context) scheduler.Health {
	h := scheduler.Health{Node: r.node}
	hangs := fmt.Sprintf("the health check did not end within %v", r.Timeout)
	ctx, cancel := wait.WithTimeout(ctx, r.Timeout)
	defer cancel()
	if r.last != nil && !wait.For(ctx, r.last) {
		h.Unhealthy = hangs
		return h
	}
	var out firstLine
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", r.Command) //nolint:gosec // the administrator's own
	cmd.Dir, cmd.Env = "/", append(os.Environ(), nodeVariable+"="+string(r.node.Node))
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &out, drainMax
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	var err error
	ended := make(chan struct{})
	r.last = ended
	go func() { // ends with the process
		defer close(ended)
		err = cmd.Run()
	}()
	if !wait.For(ctx, ended) || ctx.Err() != nil {
		h.Unhealthy = strings.TrimSuffix(hangs+": "+out.String(), ": ")
		return h
	}
	switch is := cmd.ProcessState; {
	case is == nil:
		h.Unchecked = err.Error()
	case is.ExitCode() == notExecutable, is.ExitCode() == notFound:
		h.Unchecked = cmp.Or(out.String(), is.String())
	case !is.Success():
		h.Unhealthy = cmp.Or(out.String(), is.String())
	}
	return h
}

// firstLine keeps the beginning of the first line that is not blank. It is safe for concurrent use.
type firstLine struct {
	mu   sync.Mutex
	text []byte
}

// Write implements io.Writer.
func (w *firstLine) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	rest := b
	if len(w.text) == 0 {
		rest = bytes.TrimLeft(b, " \t\r\n")
	}
	w.text = append(w.text, rest[:min(len(rest), reasonMax-len(w.text))]...)
	return len(b), nil
}

// String returns the line, fit for a table.
func (w *firstLine) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	line, _, _ := strings.Cut(string(w.text), "\n")
	return usertext.Printable(strings.Join(strings.Fields(strings.ToValidUTF8(line, "")), " "))
}
