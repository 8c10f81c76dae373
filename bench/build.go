package bench

import (
	"bytes"
	"context"
	"embed"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/mpi/trips"
)

//go:embed nas/*.c nas/*.h mpi/*.c mpi/*.h mpi/*.sh story/melt.lammps
var sources embed.FS

// Kernels are the NAS kernels of this package and Classes their sizes, small
// to large. A program is named KERNEL.CLASS: "cg.A".
const (
	Kernels = "ep cg is mg ft " + flows
	Classes = "SWABC"
)

// flows are the simulated applications among Kernels, which need nas/flow.c.
const flows = "lu bt sp"

// Ballast is the name of the program with a chosen memory size and dirty rate
// (bench/mpi/ballast.c).
const Ballast = "ballast"

// Trips is the name of the program that measures how long messages take between two
// ranks (package trips).
const Trips = "trips"

// Reconnect is the name of the program that measures how long the provider of mpirun --fabric takes to
// connect all ranks anew (bench/mpi/reconnect.c).
const Reconnect = "reconnect"

// The programs of SpeedParts, each in bench/mpi/NAME.c.
const heap, churn, scribe, meter = "heap", "churn", "scribe", "meter"

// Those of FullParts and networkParts.
const wide, linked, huge, sockets = "wide", "linked", "huge", "sockets"

// Those of costParts.
const step, threads = "step", "threads"

// Build compiles programs ("ep.S", "cg.B", Ballast, Trips) with the compiler of MPICH to
// dir/NAME; dir must exist. A program that is there already is compiled again, which
// takes a fraction of a second.
//
// Expected errors: mpich.ErrMissing; an unknown program; what the compiler said.
func Build(ctx context.Context, dir string, programs ...string) error {
	return MPICH().Build(ctx, dir, programs...)
}

// Build is the function Build with the compiler of l.
func (l Library) Build(ctx context.Context, dir string, programs ...string) error {
	mpicc, err := l.compiler(ctx)
	if err != nil {
		return fmt.Errorf("bench: build: %w; on Debian or Ubuntu: %s", err, l.install)
	}
	src, err := os.MkdirTemp(dir, ".src-")
	if err != nil {
		return fmt.Errorf("bench: build: %w", err)
	}
	defer func() { _ = os.RemoveAll(src) }()
	if err := unpack(src); err != nil {
		return fmt.Errorf("bench: build: %w", err)
	}
	for _, name := range programs {
		if err := compile(ctx, mpicc, src, dir, name); err != nil {
			return fmt.Errorf("bench: build %s: %w", name, err)
		}
	}
	return nil
}

// unpack writes the embedded sources to dir, flat.
func unpack(dir string) error {
	if err := os.WriteFile(filepath.Join(dir, Trips+".c"), trips.Source, 0o600); err != nil {
		return err
	}
	return fs.WalkDir(sources, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := sources.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, filepath.Base(path)), text, 0o600)
	})
}

// scripts writes the scripts of bench/mpi to dir, to be executed.
func scripts(dir string) error {
	for _, name := range []string{"plain.sh", "enter.sh", "files.sh", "resumed.sh"} {
		text, err := sources.ReadFile("mpi/" + name)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), text, 0o700)
		}
		if err != nil {
			return fmt.Errorf("bench: %w", err)
		}
	}
	return nil
}

func compile(ctx context.Context, mpicc, src, dir, name string) error {
	args := []string{"-O3", "-std=gnu11", "-o", filepath.Join(dir, name)}
	if name == linked {
		args = append(args, "-fPIE", "-pie") // or nothing is relocated
	}
	if name == threads {
		args = append(args, "-pthread")
	}
	if slices.Contains([]string{Ballast, Trips, Reconnect, heap, churn, scribe, meter, wide, linked, huge, sockets, step, threads}, name) {
		args = append(args, "-Wl,--as-needed", name+".c", "-ldl") // not all of them call MPI
	} else {
		kernel, class, ok := strings.Cut(name, ".")
		if !ok || len(class) != 1 || !strings.Contains(Classes, class) || !hasWord(Kernels, kernel) {
			return fmt.Errorf("not a program: kernels are %s, classes %s, as in cg.A; or %s, %s", Kernels, Classes, Ballast, Trips)
		}
		args = append(args, "-DCLASS='"+class+"'", kernel+".c", "nas.c")
		if hasWord(flows, kernel) {
			args = append(args, "flow.c")
		}
		args = append(args, "-lm")
	}
	cmd := exec.CommandContext(ctx, mpicc, args...)
	cmd.Dir = src
	var said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &said, &said
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w\n%s", mpicc, err, bytes.TrimSpace(said.Bytes()))
	}
	return nil
}

func hasWord(list, word string) bool { return slices.Contains(strings.Fields(list), word) }

// Digits returns the lines of a program's output that do not depend on the
// clock: all but those that start with "#". Two runs on the same number of
// ranks must agree in them byte for byte.
func Digits(output string) string {
	var b strings.Builder
	for line := range strings.Lines(output) {
		if !strings.HasPrefix(line, "#") {
			b.WriteString(line)
		}
	}
	return b.String()
}
