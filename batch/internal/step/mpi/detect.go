package mpi

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/rankenv"
)

// Protocol is how an MPI library finds the other ranks.
type Protocol int

// The protocols. A step with several is served for the highest.
const (
	Unknown Protocol = iota
	PMI1
	PMI2
	PMIx
	cray // not served
)

// Library is what the commands of a step reveal about their MPI.
type Library struct {
	Protocol Protocol
	file     string // that is linked with it
	direct   bool   // that file is a task's program
	doubtful bool   // the task may never load it, or may bring its own launcher

	mpichVersion string // of PMI, if MPICH needs another than 1
}

// NeedsPMIx reports whether even a single task needs a PMIx server: under Slurm, Open MPI 4 does not start without.
func (l Library) NeedsPMIx() bool { return l.Protocol == PMIx && !l.doubtful }

// IsContainer reports whether a program is known to run another in a container, where Detect cannot look.
func IsContainer(program string) bool { return named(program, "apptainer singularity ch-run") }

// mayBeRank is false for launchers, their daemons, and tools that take programs only as data.
func mayBeRank(command []string) bool {
	return !mpilib.IsLauncher(command[0]) && !named(command[0],
		"orted prted hydra_pmi_proxy hydra_bstrap_proxy pmi_proxy cat cp date echo hostname ldd ls mkdir mv nproc rm rsync sleep tar true")
}

func named(program, names string) bool {
	return slices.Contains(strings.Fields(names), filepath.Base(program))
}

// Bounds of the search.
const (
	maxWords       = 4096
	maxScriptBytes = 64 << 10
)

var commentLine = regexp.MustCompile(`(?m)^[ \t]*#[^!\n].*`)

// Detect looks for MPI programs among the words of commands, and of the scripts that they name.
func Detect(ctx context.Context, commands [][]string, dir string, env []string) Library {
	d := &detector{dir: dir, env: env, seen: map[string]bool{}}
	for _, command := range commands {
		d.inspect(command[0], 0)
	}
	for _, command := range commands {
		for i := 1; i < len(command) && !d.found.direct && mayBeRank(command); i++ {
			d.inspect(command[i], 1)
			d.scan(command[i], 1)
		}
	}
	if d.found.Protocol == Unknown && d.python != "" {
		d.classify(mpilib.Python(ctx, d.python, env), false)
		d.found.doubtful = !d.mpi4py
	}
	d.found.doubtful = d.found.doubtful || d.launcher && !d.found.direct
	return d.found
}

// CheckFabric refuses commands whose programs cannot use the provider of a job with --lam-fabric, or the library of
// its --lam-mpi-library. It returns the sonames for rankenv.PreloadStubs.
//
// Expected errors: one for users.
func CheckFabric(ctx context.Context, commands [][]string, dir string, env []string) (preload []string, err error) {
	if rankenv.FabricOf(env) == "" {
		return nil, nil
	}
	if s := rankenv.MPILibraryOf(env); s != "" {
		return checkSubstitute(ctx, mpilib.Substitute(s), commands, dir, env)
	}
	d := &detector{dir: dir, env: env}
	for _, command := range commands {
		if lib := mpilib.WithoutLibfabric(d.find(command[0]), lookup(env, "LD_LIBRARY_PATH")); lib != "" {
			return nil, fmt.Errorf("%s: its MPI (%s) does not load libfabric.so.1, which --lam-fabric needs; use one that does, "+
				"or --lam-fabric=off. A program of MPICH can get another build with --lam-mpi-library=DIR", command[0], lib)
		}
	}
	return nil, nil
}

func checkSubstitute(ctx context.Context, s mpilib.Substitute, commands [][]string, dir string, env []string) (preload []string, err error) {
	for _, command := range commands {
		found := Detect(ctx, [][]string{command}, dir, env)
		if found.file == "" || found.doubtful {
			continue
		}
		sonames, err := s.Check(found.file, lookup(env, "LD_LIBRARY_PATH"))
		if err != nil {
			return nil, fmt.Errorf("--lam-mpi-library: %s: %w", found.file, err)
		}
		preload = append(preload, sonames...)
	}
	return preload, nil
}

type detector struct {
	dir    string
	env    []string
	seen   map[string]bool
	python string // the first interpreter
	found  Library

	mpi4py, launcher bool // these were mentioned
}

func (d *detector) scan(text string, depth int) {
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(" \t\r\n\"'`;&|()<>=!", r) }) {
		d.inspect(os.Expand(word, func(name string) string { return lookup(d.env, name) }), depth)
	}
}

func (d *detector) inspect(word string, depth int) {
	d.mpi4py, d.launcher = d.mpi4py || strings.Contains(word, "mpi4py"), d.launcher || mpilib.IsLauncher(word)
	if d.seen[word] || len(d.seen) >= maxWords || !mayBeRank([]string{word}) {
		return
	}
	d.seen[word] = true
	path := d.find(word)
	if path == "" {
		return
	}
	if d.python == "" && strings.HasPrefix(filepath.Base(path), "python") {
		d.python = path
	}
	text, err := usertext.ReadFile(path, maxScriptBytes)
	d.mpi4py = d.mpi4py || strings.Contains(text, "mpi4py")
	if err != nil || !strings.HasPrefix(text, "#!") {
		d.classify(path, depth == 0)
	} else if depth < 2 {
		d.scan(commentLine.ReplaceAllString(text, ""), depth+1)
	}
}

// find returns the regular file that a word names, or "".
func (d *detector) find(word string) string {
	dirs := []string{""}
	if !strings.Contains(word, "/") {
		dirs = append(filepath.SplitList(lookup(d.env, "PATH")), "")
	}
	for _, dir := range dirs {
		path := filepath.Join(dir, word)
		if !filepath.IsAbs(path) {
			path = filepath.Join(d.dir, path)
		}
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			return path
		}
	}
	return ""
}

var crayLibrary = regexp.MustCompile(`/libmpi(fort)?_(cray|gnu|intel|aocc|amd|nvidia)[_0-9]*\.so`)

func (d *detector) classify(path string, direct bool) {
	search, protocol, version := lookup(d.env, "LD_LIBRARY_PATH"), PMI1, ""
	switch s := mpilib.Substitute(rankenv.MPILibraryOf(d.env)); {
	case mpilib.File(path, search) != "":
		protocol = PMIx
	case s != "" && s.Replaces(path, search): // it has its own PMI
	case direct && slices.ContainsFunc(mpilib.Needed(path, d.dir, search), crayLibrary.MatchString):
		protocol = cray
	case mpilib.MPICH(path, search) == "":
		return
	case mpilib.Links(path, search, "libpmix.so"):
		protocol, version = PMIx, "x"
	case mpilib.Links(path, search, "libpmi2.so"):
		protocol = PMI2
	}
	if protocol > d.found.Protocol {
		d.found = Library{Protocol: protocol, file: path, direct: direct, mpichVersion: version}
	}
}
