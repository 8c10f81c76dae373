package launch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/mpi/remote"
)

// initArgs are the arguments of the program that make it pod-init.
func initArgs() []string { return []string{"podinit"} }

// Owner is the job's owner, as the ranks see it.
type Owner struct{ UID, GID int }

// RunInit is `lamd podinit`: pid 1 of a pod. It completes the namespaces, starts
// processes as the supervisor asks, reaps everything, and returns when the supervisor
// is gone; the kernel then kills all that is left in the pid namespace
// (pid_namespaces(7)).
func RunInit(ctx context.Context, log zerolog.Logger) error {
	if err := sandbox.Serve(ctx); err != nil {
		return err
	}
	log.Info().Msg("supervisor is gone; the pod ends")
	return nil
}

// startInit starts pod-init in new namespaces and returns when they are set up. pod-init is killed
// when ctx ends, and ends with this process.
func (p *Processes) startInit(ctx context.Context) (*sandbox.Sandbox, error) {
	log, err := os.OpenFile(p.cfg.LogPath, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }() // pod-init has its copy
	host := &sandbox.Host{Name: p.cfg.Hostname, Hosts: p.cfg.Hosts}
	if p.cfg.Spec.Launcher != "" {
		if host.Program, err = os.Executable(); err != nil {
			return nil, err
		}
	}
	var calls *os.File
	host.Network, calls = p.cfg.Network.ForInit()
	cmd := exec.CommandContext(ctx, "/proc/self/exe", initArgs()...)
	cmd.Env = kernel.PassWithout("GOMAXPROCS=4", "HOME=/", "PATH=/usr/local/bin:/usr/bin:/bin")
	cmd.Dir = "/"
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL, Setsid: true}
	var linger time.Duration
	if len(p.cfg.Hosts) > 1 { // pod-init ends by itself, but may have been stopped
		linger, cmd.SysProcAttr.Pdeathsig = podapi.Linger, unix.SIGCONT
	}
	binds, err := p.tempBinds()
	if err != nil {
		return nil, fmt.Errorf("a stand-in for $TMPDIR: %w", err)
	}
	var masked []string
	own := p.clusterDirs()
	if s := p.cfg.Spec.Script; s != nil {
		masked = slices.Concat(s.Masked, own)
	}
	init, err := sandbox.Launch(ctx, sandbox.Config{
		Spec: sandbox.Spec{
			Host: host, Binds: binds, Covers: p.covers(), Masked: masked, Home: homeIn(p.cfg.Spec.Env), Confine: true,
			Kept: witness.Kept{Trees: append(own, remote.Dir), Dirs: []string{podTmp}}, Linger: linger, PIDLimit: p.cfg.Spec.PIDs.Limit(),
		},
		Cmd: cmd, Owner: new(sandbox.Owner(p.cfg.Owner)), Exits: p.exits, KillLimit: initGone, Calls: calls,
	})
	if err != nil {
		return nil, fmt.Errorf("pod-init did not start: %w (see %s)", err, log.Name())
	}
	if linger > 0 {
		if err := recordInit(filepath.Dir(p.cfg.LogPath), init.PID()); err != nil {
			return nil, errors.Join(fmt.Errorf("record the pid of pod-init: %w", err), init.Kill(nil))
		}
	}
	return init, nil
}

// recordInit makes podapi.InitLink.
func recordInit(dir string, pid int) error {
	st, err := procfs.ReadStat(pid)
	if err != nil {
		return err
	}
	link := filepath.Join(dir, podapi.InitLink)
	_ = os.Remove(link) // of an earlier attempt, if there was one
	return os.Symlink(fmt.Sprint(pid, st.StartTicks), link)
}

func (p *Processes) covers() (all []sandbox.Bind) {
	for s, i := p.cfg.Spec.Script, 0; s != nil && i+1 < len(s.Covers); i += 2 {
		all = append(all, sandbox.Bind{Source: s.Covers[i], Target: s.Covers[i+1]})
	}
	return all
}

func homeIn(env []string) (home string) {
	for _, v := range env {
		if dir, ok := strings.CutPrefix(v, "HOME="); ok {
			home = dir
		}
	}
	return home
}

// ErrGone says that pod-init, and so the pod, has ended.
var ErrGone = errors.New("pod-init is gone")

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
