// Package keep runs the daemon of a node, and starts it again when it ends: the end
// of a daemon is no loss of its node, as the pods live on.
package keep

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/unmapped"
)

// Timing of restarts. A daemon that ends is back within a second.
const (
	restartDelay = 200 * time.Millisecond
	restartMax   = 900 * time.Millisecond // for a daemon that keeps ending at once
	steadyAfter  = 5 * time.Second        // a daemon that lived longer restarts without the growing delay

	// StopGrace is how long a daemon has from SIGTERM to SIGKILL.
	StopGrace = 3 * time.Second
)

// Exit statuses by which a daemon says that its node has ended: it is not started again.
const (
	Over      = 3
	OverPurge = 4 // what jobs have stored there is not wanted any more
	Left      = 5 // the cluster goes on without the node

	Partly = 8 // is added to the first two when other nodes could not be told
)

// Self is the program that keeps the daemon, as it was when it was started: a cluster goes
// on with the release that it was booted with, even if another release is installed.
const Self = "/proc/self/exe"

// Daemon is one daemon and its lives. One goroutine drives it, and only that goroutine
// starts and reaps the children of this process.
type Daemon struct {
	Args    []string // program and arguments, but for --session
	Env     []string
	Session uint64 // number of the next start
	Started func(pid int, session uint64)
	Log     zerolog.Logger

	pid     int // 0 when none runs
	status  int // of the last one, -1 for a signal
	started time.Time
	delay   time.Duration
}

// Run keeps the daemon running until its status says that the node has ended, or until
// SIGTERM, SIGINT or ctx end it, and returns its last exit status. It reaps every process
// that is reparented to this process.
func (d *Daemon) Run(ctx context.Context) (status int) {
	d.delay = restartDelay
	sigs := make(chan os.Signal, 64)
	signal.Notify(sigs, unix.SIGCHLD, unix.SIGTERM, unix.SIGINT)
	defer signal.Stop(sigs)
	start := time.NewTimer(0)
	defer start.Stop()
	stop := make(<-chan time.Time)
	stopping := false
	end := func() {
		stopping = true
		start.Stop()
		stop = time.After(StopGrace)
		d.kill(unix.SIGTERM)
	}
	for {
		select {
		case <-ctx.Done():
			return d.status
		case <-start.C:
			if err := d.start(); err != nil {
				d.Log.Error().Err(err).Msg("cannot start the daemon")
				start.Reset(d.nextDelay())
			}
		case <-stop:
			d.kill(unix.SIGKILL)
			return d.status
		case s := <-sigs:
			if s != unix.SIGCHLD && !stopping {
				end()
			}
			died := d.reap()
			switch {
			case stopping && d.pid == 0, died && slices.Contains([]int{Over, OverPurge, Left}, d.status&^Partly):
				return d.status
			case died && !stopping:
				start.Reset(d.nextDelay())
			}
		}
	}
}

// nextDelay is the time to wait before the next start of the daemon.
func (d *Daemon) nextDelay() time.Duration {
	if time.Since(d.started) > steadyAfter {
		d.delay = restartDelay
	}
	delay := d.delay
	d.delay = min(2*d.delay, restartMax)
	return delay
}

func (d *Daemon) start() error {
	args := append(append([]string{}, d.Args[1:]...), "--session", strconv.FormatUint(d.Session, 10))
	name := d.Args[0]
	if name == Self {
		name = "lamd"
	}
	// Not bound to a context: the daemon is ended by signals, and reaped by reap together
	// with all other orphans.
	cmd := exec.CommandContext(context.Background(), d.Args[0], args...)
	cmd.Args[0], cmd.Env = name, d.Env
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	server := unmapped.Inherited()
	defer server.Close()
	unmapped.Pass(cmd, server)
	d.started = time.Now()
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", d.Args[0], err)
	}
	d.pid = cmd.Process.Pid
	_ = cmd.Process.Release()
	d.Log.Info().Int("pid", d.pid).Uint64("session", d.Session).Msg("daemon started")
	if d.Started != nil {
		d.Started(d.pid, d.Session)
	}
	d.Session++
	return nil
}

func (d *Daemon) kill(sig unix.Signal) {
	if d.pid > 0 { // not reaped yet, so the pid is still the daemon's
		_ = unix.Kill(d.pid, sig)
	}
}

// reap collects every dead child, and reports whether one was the daemon.
func (d *Daemon) reap() (died bool) {
	for {
		var ws unix.WaitStatus
		pid, err := unix.Wait4(-1, &ws, unix.WNOHANG, nil)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || pid <= 0 {
			return died
		}
		if pid == d.pid {
			d.Log.Warn().Int("pid", pid).Int("code", ws.ExitStatus()).Stringer("signal", ws.Signal()).Msg("daemon ended")
			d.pid, d.status, died = 0, ws.ExitStatus(), true
		}
	}
}
