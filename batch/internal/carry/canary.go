package carry

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
)

// canary is an idle child process. Some sites end a run with SIGTERM for the batch script alone, others for all
// its descendants; the canary's death shows the latter. Safe for concurrent use.
type canary struct {
	cmd *exec.Cmd

	mu   sync.Mutex
	conn *os.File
}

// startCanary starts one that dies of SIGTERM, and of the signals that are fatal.
func startCanary(ctx context.Context, fatal func(unix.Signal) bool) (*canary, error) {
	traps := ""
	for name := range strings.FieldsSeq("HUP INT QUIT USR1 USR2 ALRM XCPU") {
		if fatal(system.SignalNamed(name)) {
			traps += "trap exit " + name + "; " // without a core dump
		} else {
			traps += "trap '' " + name + "; "
		}
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("watch for signals: %w", err)
	}
	err = unix.SetNonblock(pair[0], true) // for deadlines
	ours, theirs := os.NewFile(uintptr(pair[0]), "canary"), os.NewFile(uintptr(pair[1]), "canary")
	defer theirs.Close()
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", traps+`while read x; do echo; done`)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.SysProcAttr = []string{}, theirs, theirs, &syscall.SysProcAttr{Setpgid: true}
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("watch for signals: %w", err), ours.Close())
	}
	return &canary{cmd: cmd, conn: ours}, nil
}

// dead reports whether the canary has been sent SIGTERM; false for nil. It asks for a reply, since a process
// may take long to exit, but runs no code once the signal is pending.
func (c *canary) dead() bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = c.conn.SetDeadline(time.Now().Add(system.AskLimit)) // it is a socket
	_, err := c.conn.WriteString("\n")
	if err == nil {
		_, err = c.conn.Read(make([]byte, 64))
	}
	return err != nil && !errors.Is(err, os.ErrDeadlineExceeded) // else the job was suspended
}

func (c *canary) stop() {
	_ = c.cmd.Process.Kill() // it may be dead
	_ = c.cmd.Wait()
	c.conn.Close()
}
