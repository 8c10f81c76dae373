package mpirun

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/rankenv"
)

// buildSpec turns options into a Spec. environ and dir are those of this
// process.
//
// Expected errors: *apierror.Error with the exit code for what is wrong.
func buildSpec(o *options, environ []string, dir string) (job.Spec, error) {
	if err := o.findSubstitute(environ, dir); err != nil {
		return job.Spec{}, err
	}
	first, err := o.buildProgram(o.program, environ, dir)
	if err != nil {
		return job.Spec{}, err
	}
	hosts, err := o.readHosts(environ)
	if err != nil {
		return job.Spec{}, err
	}
	if o.ranks == 0 && o.ppn == 0 && len(o.more) == 0 {
		first.Ranks = cmp.Or(oneEach(hosts), o.usualRanks, 1)
	}
	spec := o.spec(first, hosts)
	for _, p := range o.more {
		next, err := o.buildProgram(p, environ, dir)
		if err != nil {
			return job.Spec{}, err
		}
		spec.More = append(spec.More, next)
		spec.Ranks += next.Ranks
	}
	if err := spec.Validate(); err != nil {
		return job.Spec{}, fail(job.ExitUsage, "%w", err)
	}
	return spec, nil
}

// oneEach counts the ranks of a job that names hosts but no number of ranks: one per slot. A host without a
// slot count has one slot, as in hydra.
func oneEach(hosts []job.HostSlots) int {
	n := 0
	for i := range hosts {
		if h := &hosts[i]; !h.Spare {
			h.Slots = max(h.Slots, 1)
			n += h.Slots
		}
	}
	return n
}

// spec is the job of a first program and its hosts.
func (o options) spec(first job.Program, hosts []job.HostSlots) job.Spec {
	return job.Spec{
		Name: cmp.Or(o.name, nameAfter(first.Argv[0])), Argv: first.Argv, Arg0: first.Arg0, Env: first.Env, Dir: first.Dir,
		Ranks: first.Ranks, PPN: o.ppn, MapBy: o.mapBy, RankBy: o.rankBy, Bind: o.binding(), Hosts: hosts, Spares: o.spares,
		CkptInterval: o.ckpt, CkptAuto: o.ckptAuto, CkptSignal: o.ckptSignal, OnFailure: o.onFailure, NoSpare: o.noSpare, WarmSpare: o.warmSpare, NoQuorum: o.noQuorum, Replicas: o.replicas, Class: o.class,
		Files: o.files, Backing: o.backing, Output: o.output, CrashRetries: o.crashRetries, Preflight: o.preflight, StdinRank: job.Rank(o.stdinRank),
		Fabric: o.fabric, MPILibrary: string(o.substitute),
	}
}

// nameAfter is the name of a job that runs the program at path.
func nameAfter(path string) string {
	name := filepath.Base(path)
	return strings.ToValidUTF8(name[:min(len(name), job.MaxNameLen)], "")
}

// buildProgram finds a program and completes what it gets.
func (o *options) buildProgram(p program, environ []string, dir string) (job.Program, error) {
	if err := settable(p, environ); err != nil {
		return job.Program{}, err
	}
	if o.fabric != "" {
		p = withFabricSettings(p, environ)
	}
	env := environment(p, environ)
	if p.dir != "" {
		dir = from(dir, p.dir)
		if fi, err := os.Stat(dir); err != nil || !fi.IsDir() {
			return job.Program{}, fail(job.ExitUsage, "-wdir %s: not a directory", dir)
		}
	}
	env = setenv(env, "PWD", dir)
	path, err := lookUp(p.words[0], dir, getenv(env, "PATH"))
	if err != nil {
		return job.Program{}, err
	}
	if getenv(env, rankenv.ScriptVariable) != "1" { // a script's programs are checked when it starts them
		if env, err = withSubstitute(o.substitute, p.words, dir, env); err != nil {
			return job.Program{}, err
		}
	}
	if err := cmp.Or(servedMPI(path, env), o.suitsFabric(path, env)); err != nil {
		return job.Program{}, err
	}
	return job.Program{Ranks: max(p.ranks, 1), Argv: append([]string{path}, p.words[1:]...), Arg0: p.words[0], Env: env, Dir: dir}, nil
}

// from resolves path relative to dir.
func from(dir, path string) string {
	if filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	return filepath.Join(dir, path)
}

// environment returns the part of environ that the ranks get.
func environment(o program, environ []string) []string {
	var env []string
	for _, kv := range environ {
		key, _, _ := strings.Cut(kv, "=")
		switch {
		case key == "" || strings.HasPrefix(key, "PMI_") || strings.HasPrefix(key, "PMIX_"):
			// set by a launcher that started us
		case o.envNone, o.envList != nil && !slices.Contains(o.envList, key):
		default:
			env = append(env, kv)
		}
	}
	for _, x := range slices.Concat(o.exports, o.own) {
		key, value, assigned := strings.Cut(x, "=")
		if !assigned {
			value, assigned = lookupEnv(environ, key)
		}
		if assigned {
			env = setenv(env, key, value)
		}
	}
	return env
}

func lookupEnv(env []string, key string) (string, bool) {
	for _, kv := range slices.Backward(env) {
		if k, v, _ := strings.Cut(kv, "="); k == key {
			return v, true
		}
	}
	return "", false
}

func getenv(env []string, key string) string {
	v, _ := lookupEnv(env, key)
	return v
}

func setenv(env []string, key, value string) []string {
	env = slices.DeleteFunc(slices.Clone(env), func(kv string) bool { return strings.HasPrefix(kv, key+"=") })
	return append(env, key+"="+value)
}

// lookUp finds the program: a name with a slash is a path relative to dir,
// any other is looked up in path as execvp(3) does.
//
// Expected errors: *apierror.Error: job.ExitUsage if there is none, job.ExitPermission
// if it cannot be executed.
func lookUp(program, dir, path string) (string, error) {
	if program == "" {
		return "", fail(job.ExitUsage, "the name of the program is empty")
	}
	if strings.Contains(program, "/") {
		full := from(dir, program)
		if err := executable(full); err != nil {
			return "", err
		}
		return full, nil
	}
	var denied error
	for _, d := range filepath.SplitList(cmp.Or(path, rankenv.DefaultPath)) {
		full := filepath.Join(from(dir, d), program)
		if _, err := os.Stat(full); err != nil {
			continue // not there, or in a directory that is closed to this user
		}
		err := executable(full)
		if err == nil {
			return full, nil
		}
		var e *apierror.Error
		if errors.As(err, &e) && e.Exit == job.ExitPermission {
			denied = err
		}
	}
	if denied != nil {
		return "", denied
	}
	if executable(filepath.Join(dir, program)) == nil {
		return "", fail(job.ExitUsage, "program %s: not found in PATH; the one in this directory is ./%s", program, program)
	}
	return "", fail(job.ExitUsage, "program %s: not found in PATH", program)
}

// executable reports why the file cannot be run by this user.
func executable(file string) error {
	fi, err := os.Stat(file)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return fail(job.ExitPermission, "program %s: permission denied", file)
	case err != nil:
		return fail(job.ExitUsage, "program %s: not found", file)
	case fi.IsDir():
		return fail(job.ExitPermission, "program %s: is a directory", file)
	case !fi.Mode().IsRegular():
		return fail(job.ExitPermission, "program %s: not a regular file", file)
	}
	if err := unix.Faccessat(unix.AT_FDCWD, file, unix.X_OK, unix.AT_EACCESS); err != nil {
		return fail(job.ExitPermission, "program %s: not executable", file)
	}
	return nil
}
