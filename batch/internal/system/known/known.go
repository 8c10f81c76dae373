// Package known lists the batch systems that have a package of their own.
package known

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/gridengine"
	"github.com/lampause/lampause/batch/internal/system/lsf"
	"github.com/lampause/lampause/batch/internal/system/pbs"
	"github.com/lampause/lampause/batch/internal/system/slurm"
)

// Schedulers returns them, in the order in which they are tried. Each result serves one system.Client.
func Schedulers() []system.Scheduler {
	return []system.Scheduler{&slurm.Scheduler{}, gridengine.Scheduler{}, pbs.Scheduler{}, lsf.Scheduler{}}
}

// ByKind returns one of Schedulers, or nil.
func ByKind(kind system.Kind) system.Scheduler {
	all := Schedulers()
	if i := slices.IndexFunc(all, func(s system.Scheduler) bool { return s.Traits().Kind == kind }); i >= 0 {
		return all[i]
	}
	return nil
}

// BySubmit returns the scheduler to which a command such as qsub belongs here: the one whose other commands are
// beside it, or else anywhere, or else the last.
func BySubmit(command string, getenv func(string) string) system.Scheduler {
	all := slices.DeleteFunc(Schedulers(), func(s system.Scheduler) bool { return s.Traits().Submit != command })
	for _, path := range []string{filepath.Dir(system.Locate(command, getenv)), getenv("PATH")} {
		for _, s := range all {
			if sign := s.Traits().Sign; system.LocateIn(sign, path) != sign {
				return s
			}
		}
	}
	return all[len(all)-1]
}

// NewClient returns a client that can ask all of them.
func NewClient(getenv func(string) string) *system.Client {
	return system.NewClient(getenv, Schedulers()...)
}

// Detect returns the job that this process belongs to. Slurm can be asked, and so needs no Settings.
//
// Expected errors: those of system.Detect.
func Detect(ctx context.Context, s system.Settings, getenv func(string) string) (system.System, error) {
	if job, ok := slurm.Detect(getenv, Schedulers()...); ok {
		return job, nil
	}
	return system.Detect(ctx, s, getenv, Schedulers()...)
}
