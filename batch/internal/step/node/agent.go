package node

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/lampause/lampause/batch/internal/step/registry"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// agent is the node's end of a Conn.
type agent struct {
	sender[Report]
	orders chan Order // closed when srun is gone
}

var errAbandoned = errors.New("srun is gone")

// Serve is the program of an agent. It returns the exit status.
func Serve(ctx context.Context) int {
	// Caught and not ignored, so that tasks start with the default actions.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGPIPE)
	a := &agent{orders: make(chan Order)}
	a.encoder = gob.NewEncoder(os.Stdout)
	fmt.Fprint(os.Stdout, greeting)
	go a.receive()
	if err := a.serve(ctx, <-a.orders); err != nil {
		a.Send(Report{Done: true, Problem: err.Error()})
		return 1
	}
	a.Send(Report{Done: true})
	return 0
}

func (a *agent) receive() {
	defer close(a.orders)
	for decoder := gob.NewDecoder(os.Stdin); ; {
		var o Order
		if decoder.Decode(&o) != nil {
			return
		}
		a.orders <- o
	}
}

func (a *agent) serve(ctx context.Context, first Order) error {
	if err := checkVersion(first.Version); err != nil {
		return err
	}
	inherited, err := procfs.FDs(procfs.Self)
	if err != nil {
		return err
	}
	for _, fd := range inherited { // the script's descriptors do not reach tasks
		syscall.CloseOnExec(fd)
	}
	switch {
	case first.Launch != nil:
		return a.launch(ctx, first.Launch)
	case first.Store != nil:
		return a.store(first.Store)
	case first.Reserve != nil:
		return a.reserve(ctx, first.Reserve)
	case first.List != "":
		steps, err := registry.Running(first.List)
		if err == nil {
			a.Send(Report{Steps: steps})
		}
		return err
	}
	return errAbandoned
}

func (a *agent) reserve(ctx context.Context, r *Reserve) error {
	steps, err := registry.Open(r.Path)
	if err != nil {
		return err
	}
	failed := make(chan error, 1)
	go func() {
		if grant, err := steps.Reserve(ctx, r.Request, r.By, func() { a.Send(Report{Waiting: true}) }); err != nil {
			failed <- err
		} else {
			a.Send(Report{Grant: grant})
		}
	}()
	select {
	case err = <-failed:
	case <-a.orders:
	}
	return errors.Join(err, steps.Close())
}

// store writes the file under another name first: nodes may share its directory, and it may be the source.
func (a *agent) store(s *Store) error {
	if old, err := os.Stat(s.Path); err == nil && !old.Mode().IsRegular() {
		return fmt.Errorf("%s exists, and is not a regular file", s.Path)
	} else if err == nil && !s.Replace {
		return fmt.Errorf("%s exists: replace it with --force", s.Path)
	}
	if target, err := filepath.EvalSymlinks(s.Path); err == nil {
		s.Path = target
	}
	err := statefile.WriteWhole(s.Path, ".sbcast", func(f *os.File) error {
		a.Send(Report{Waiting: true})
		return errors.Join(a.copyTo(f), f.Chmod(s.Mode), os.Chtimes(f.Name(), time.Time{}, s.Modified))
	})
	if err != nil {
		return fmt.Errorf("write %s: %w", s.Path, err)
	}
	return nil
}

func (a *agent) copyTo(f *os.File) (err error) {
	for o := range a.orders {
		if err == nil {
			_, err = f.Write(o.Data)
		}
		if o.DataEnd {
			return err
		}
	}
	return errAbandoned
}
