package selftest

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/lamd/doctor"
	"github.com/lampause/lampause/mpi/mpilib"
)

//go:embed programs
var sources embed.FS

// program is what the trials run. Its last argument, which they add, is the directory of its gates.
type program struct {
	title   string
	rank    []string // one rank
	oneNode []string // all ranks

	launcher []string // the beginning of oneNode; nil without MPI
}

// build compiles the MPI program, or falls back to the shell script and says why.
func (c Config) build(ctx context.Context, w *workspace) (program, doctor.Result) {
	const check = "test program"
	t := &trial{workspace: w, cwd: w.dir}
	p, err := c.compile(ctx, t)
	if err == nil {
		return p, doctor.Result{Check: check, Status: doctor.OK, Detail: "built with " + doctor.Compiler() + ", started by " + p.oneNode[0]}
	}
	script := []string{"/bin/sh", filepath.Join(w.dir, "programs", "steps.sh")}
	return program{title: "a shell script (no MPI)", rank: script, oneNode: script}, doctor.Result{
		Check: check, Status: doctor.Warn, Detail: "no MPI is tested: " + err.Error(), Output: t.transcript(),
		Cure: cureCompiler,
	}
}

// forFabric warns if the program's MPI cannot use the adapter as it is.
func (p program) forFabric() []doctor.Result {
	lib := mpilib.WithoutLibfabric(p.rank[0], os.Getenv("LD_LIBRARY_PATH"))
	if lib == "" {
		return nil
	}
	return []doctor.Result{{
		Check: "MPI for --fabric", Status: doctor.Warn, Detail: lib + " does not use libfabric, so its jobs send over TCP",
		Cure: "load an MPI that is built with libfabric; programs of MPICH can keep theirs and get one with --mpi-library DIR",
	}}
}

func (c Config) compile(ctx context.Context, t *trial) (program, error) {
	if err := os.CopyFS(t.dir, sources); err != nil {
		return program{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Limit/2)
	defer cancel()
	path := filepath.Join(t.dir, "programs", "steps")
	if err := t.run(ctx, doctor.Compiler(), "-o", path, path+".c"); err != nil {
		return program{}, err
	}
	launcher, err := c.Launcher(ctx, path, 2)
	if err != nil {
		return program{}, fmt.Errorf("find its launcher: %w", err)
	}
	if launcher == nil {
		return program{}, errors.New(doctor.Compiler() + " builds for neither Open MPI nor a relative of MPICH")
	}
	if mpilib.File(path, os.Getenv("LD_LIBRARY_PATH")) != "" {
		// One core is enough, and killed ranks must leave no segments in /dev/shm.
		launcher = append(launcher, "--oversubscribe", "--bind-to", "none", "--mca", "btl_vader_backing_directory", t.temp)
	}
	return program{title: "2 MPI ranks", rank: []string{path}, oneNode: slices.Concat(launcher, []string{path}), launcher: launcher}, nil
}
