package mpirun

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
)

// What is lampause's is taken out of a command line; the rest is the launcher's, word
// for word, and tells how many nodes the job needs.
func TestParseLaunched(t *testing.T) {
	for _, c := range []struct {
		kind, args string
		rest       string
		want       func(*launched)
		err        string
	}{
		{args: "-n 4 a -n 5", rest: "-n 4 a -n 5", want: func(l *launched) { l.slots = 4 }},
		{args: "--mca btl_tcp_if_include ib0 -mca oob_tcp_if_exclude eth0 a", rest: "--mca btl_tcp_if_include eth0 -mca oob_tcp_if_exclude lo a", want: func(*launched) {}},
		{args: "--mca btl tcp,self --bind-to core -x A=1 a", rest: "--mca btl tcp,self --bind-to core -x A=1 a", want: func(*launched) {}},
		{args: "--spares 1 -np 2 --ckpt-interval=off -H n1,n2 a", rest: "-np 2 a", want: func(l *launched) { l.slots, l.spares, l.ckpt, l.hostList = 2, 1, 0, "n1,n2" }},
		{args: "--map-by ppr:2:node:OVERSUBSCRIBE a", rest: "--map-by ppr:2:node:OVERSUBSCRIBE a", want: func(l *launched) { l.ppn, l.oversubscr = 2, true }},
		{args: "-N 1 -q a", rest: "-N 1 -q a", want: func(l *launched) { l.ppn, l.quiet = 1, true }},
		{args: "--map-by node --output committed -- a", rest: "--map-by node a", want: func(l *launched) { l.mapBy, l.output = job.MapByNode, "committed" }},
		{args: "-ppn 2 a", rest: "-N 2 a", want: func(l *launched) { l.ppn = 2 }},
		{args: "--output tag a", rest: "--output tag a", want: func(*launched) {}},
		{args: "-n 1 a x : -n 2 --mca b c d", rest: "-n 1 a x : -n 2 --mca b c d", want: func(l *launched) { l.slots = 3 }},
		{kind: job.LauncherHydra, args: "-genv A 5 -ppn 2 --name x a", rest: "-genv A 5 -ppn 2 a", want: func(l *launched) { l.ppn, l.name = 2, "x" }},
		{kind: job.LauncherHydra, args: "-genv A=5 -ppn 2 a", rest: "-genv A=5 -ppn 2 a", want: func(l *launched) { l.ppn = 2 }},
		{kind: job.LauncherHydra, args: "-bootstrap ssh -bootstrap-exec s -launcher-exec s -n 2 a", rest: "-bootstrap ssh -bootstrap-exec s -launcher-exec s -n 2 a", want: func(l *launched) { l.slots = 2 }},
		{args: "--default-hostfile f -n 2 a", rest: "-n 2 a", want: func(l *launched) { l.slots = 2 }},
		{args: "--network host --no-promote --promotion=off -n 2 a", rest: "-n 2 a", want: func(l *launched) { l.slots = 2 }},
		{args: "a : b", err: "say with -n how many"},
		{args: "-n 1 a : --spares 1 b", err: "holds for the whole job"},
		{args: "-n x a", err: `"x" is not a number of processes`},
		{args: "--spares 1", err: "no program given"},
	} {
		by := launchers()[0]
		if c.kind == job.LauncherHydra {
			by = launchers()[1]
		}
		got, err := parseLaunched(by, strings.Fields(c.args), nil)
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%s: %v, want %q", c.args, err, c.err)
			}
			continue
		}
		want := launched{options: defaults()}
		c.want(&want)
		if err != nil || strings.Join(got.args, " ") != c.rest || got.slots != want.slots || got.ppn != want.ppn || got.mapBy != want.mapBy ||
			got.oversubscr != want.oversubscr || got.spares != want.spares || got.ckpt != want.ckpt || got.hostList != want.hostList ||
			got.output != want.output || got.name != want.name || got.quiet != want.quiet {
			t.Errorf("%s: %+v (%v)", c.args, got, err)
		}
	}
}

// A program of Open MPI is found where it will run, and in the file that names it.
func TestFindsTheProgram(t *testing.T) {
	dir := t.TempDir()
	src, file := filepath.Join(dir, "solver.c"), filepath.Join(dir, "programs")
	err := errors.Join(
		os.WriteFile(src, []byte("int ompi_mpi_state;\nint main(void) { return 0; }\n"), 0o600),
		os.WriteFile(file, []byte("-n 1 -wdir work ./solver a\n-n 2 -wdir / true\n"), 0o600),
		os.Mkdir(filepath.Join(dir, "work"), 0o700), os.Mkdir(filepath.Join(dir, "bin"), 0o700),
		os.Symlink("/bin/true", filepath.Join(dir, "bin/orterun")),
	)
	if err == nil {
		err = os.Rename(progtest.Build(t, src), filepath.Join(dir, "work/solver"))
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", filepath.Join(dir, "bin"))
	p := Process{Dir: dir, Environ: os.Environ()}
	for _, args := range []string{"-n 3 --wdir work ./solver", "-wd=" + dir + "/work -n 1 ./solver : -n 2 -wdir / true", "--app " + file, "-configfile " + file + " --spares 1"} {
		words := strings.Fields(args)
		if kind := p.launcherFor(t.Context(), words, ""); kind != job.LauncherOpenMPI {
			t.Errorf("%s: launcher %q", args, kind)
		}
		l, err := parseLaunched(launchers()[0], words, nil)
		if err != nil {
			t.Errorf("%s: %v", args, err)
			continue
		}
		spec, err := l.spec(t.Context(), p.Environ, dir)
		given := strings.NewReplacer("-configfile", "--app", " --spares 1", "").Replace(args)
		if err != nil || spec.Name != "solver" || spec.Slots != 3 || strings.Join(spec.Argv[1:], " ") != given {
			t.Errorf("%s: %+v (%v)", args, spec, err)
		}
	}
}
