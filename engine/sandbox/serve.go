package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/mpi/remote"
)

// The descriptors that init inherits: its socket, a memory file with its Spec, and a connection to pids.Serve.
// With Host.Network, a netcall.Line follows.
const socketFD, specFD, pidsFD, networkFD = 3, 4, 5, 6

// Spec says how init sets up its namespaces. With the zero value only /proc differs from the node's file tree.
type Spec struct {
	Host *Host // nil: the processes see the node
	// Origin, in place of Host, is the node that they take this one for. Without a Hostname they see this one's.
	Origin *Origin
	// Masked are directories that look empty (package mask). One that this node lacks is skipped.
	Masked []string
	// Kept are directories that the programs cannot remove while a journal is open.
	Kept  witness.Kept
	Binds []Bind
	// Covers show files in the place of others. A target that this node lacks is skipped.
	Covers []Bind
	// Home is the programs' home directory, if it is not init's.
	Home string
	// Confine keeps the programs from gaining capabilities, even as root.
	Confine bool
	// Lasting keeps init alive after a SIGTERM to every process, so that the programs can handle theirs.
	Lasting bool
	// PIDLimit, unless 0, gives new processes ids of the node that are below it (package pids).
	PIDLimit int
	// Linger is how long the processes stay, stopped, after the caller of Launch has ended.
	Linger time.Duration
}

// Host makes a sandbox a machine of its own, with a host name, /dev/shm, /dev/pts and /etc/hosts.
type Host struct {
	Name string
	// Hosts are the pods of the job. A launcher of its own reaches them by Program
	// (package remote), which is empty for other jobs.
	Hosts   []remote.Host
	Program string
	// Network is set if Config.Calls serves socket calls.
	Network *netcall.Pod
}

// Serve is the body of init: pid 1 of the namespaces that Launch made. It returns when the caller is gone.
//
// Expected errors: when it is not run by Launch; those of mounting.
func Serve(ctx context.Context) error {
	in := handlers.New()
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	setUp := func() (time.Duration, error) {
		var s Spec
		err := s.complete()
		in.Files.Masked, in.Files.Kept = s.Masked, s.Kept
		if s.Origin != nil && len(s.Origin.Lost) > 0 {
			in.Redirect = s.Origin.redirect
		}
		if s.Host != nil && s.Host.Network != nil {
			in.ShareNetwork(*s.Host.Network, networkFD)
		}
		if err == nil && s.PIDLimit > 0 {
			in.DrawPIDs(os.NewFile(pidsFD, "pids"))
		}
		if !s.Lasting {
			context.AfterFunc(ctx, end)
		}
		return s.Linger, err
	}
	if err := pid1.Serve(life, socketFD, setUp, in.Hooks()); err != nil {
		return fmt.Errorf("init: %w", err)
	}
	return nil
}

// complete reads and applies the Spec that init has inherited.
func (s *Spec) complete() error {
	file := os.NewFile(specFD, "spec")
	if err := errors.Join(pid1.ReadMemoryFile(file, s), file.Close()); err != nil {
		return fmt.Errorf("read configuration: %w", err)
	}
	_ = kernel.HideUnsavable() // if this is refused, a checkpoint reports the rings that it finds
	// Programs must not inherit what our ancestors forgot to close.
	if err := kernel.CloseOnExecFrom(socketFD); err != nil {
		return fmt.Errorf("close on exec: %w", err)
	}
	if err := s.mount(); err != nil {
		return err
	}
	if !s.Confine && os.Geteuid() == 0 {
		return nil // real root: its programs keep their capabilities
	}
	if err := unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0); err != nil {
		return fmt.Errorf("clear ambient capabilities: %w", err)
	}
	if s.Confine {
		return limitCapabilities()
	}
	return nil
}
