package mpirun

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// cover says which files are rolled back with a job: those below the working directories of its
// programs, and below what --files-dir names. left has a line for each working directory in which
// changes are not seen.
//
// Expected errors: *apierror.Error with job.ExitUsage.
func (p Process) cover(o options, spec *job.Spec) (left []string, err error) {
	spec.FilesAsideLimit = o.asideLimit
	for _, typed := range o.filesExempt {
		pattern, err := job.ExemptPattern(p.Dir, typed)
		if err != nil {
			return nil, fail(job.ExitUsage, "--files-exempt: %v", err)
		}
		spec.FilesExempt = append(spec.FilesExempt, pattern)
	}
	if spec.Files != string(job.FilesUndo) {
		if len(o.filesDirs) > 0 {
			return []string{fmt.Sprintf("--files-dir has no effect: --files %s puts no directory back", spec.Files)}, nil
		}
		return nil, nil
	}
	var dirs []string
	for _, d := range o.filesDirs {
		dir := real(from(p.Dir, d))
		if fi, err := os.Stat(dir); err != nil || !fi.IsDir() {
			return nil, fail(job.ExitUsage, "--files-dir %s: not a directory", d)
		}
		dirs = append(dirs, dir)
	}
	work := []string{real(from(p.Dir, o.dir))} // a launcher of its own starts the programs there
	home := real(getenv(p.Environ, "HOME"))
	for _, prog := range spec.Programs() {
		// That a launcher runs in the home directory is no reason to cover it.
		if dir := real(prog.Dir); spec.Launcher == "" || job.SharedDir(dir, home) == "" {
			work = append(work, dir)
		}
	}
	scope, left := journal.Scope(work, dirs, home)
	spec.FilesDirs, spec.FilesExempt = scope.Dirs, append(spec.FilesExempt, scope.Exempt...)
	if len(spec.FilesDirs) > 0 {
		spec.FilesKey = cmp.Or(p.FilesKey, rand.Text())
	}
	return left, nil
}

// real returns path with symlinks resolved, or unchanged if it cannot be resolved.
func real(path string) string {
	if r, err := filepath.EvalSymlinks(path); err == nil {
		return r
	}
	return filepath.Clean(path)
}
