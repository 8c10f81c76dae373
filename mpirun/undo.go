package mpirun

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// cover says which files are rolled back with a job: those below the working directories of its
// programs, and below what --files-dir names. Directories that others use, too, are
// covered only when they are named: the others' writes would be undone. left has a line
// for each working directory that is not covered.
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
	work := []string{from(p.Dir, o.dir)} // a launcher of its own starts the programs there
	for _, prog := range spec.Programs() {
		work = append(work, prog.Dir)
	}
	home := real(getenv(p.Environ, "HOME"))
	for _, w := range work {
		dir := real(w)
		why := job.SharedDir(dir, home)
		switch {
		case slices.Contains(dirs, dir):
		case why == "":
			dirs = append(dirs, dir)
		case !job.Within(dir, dirs):
			text := fmt.Sprintf("files in %s stay as they are if a node dies, as it is %s: start the job in a directory of its own, or cover all of it with --files-dir %s", dir, why, dir)
			if !slices.Contains(left, text) {
				left = append(left, text)
			}
		}
	}
	spec.FilesDirs = journal.WithLinked(outermost(dirs), home)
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

// outermost returns the directories that are below no other one.
func outermost(dirs []string) []string {
	slices.Sort(dirs)
	var out []string
	for _, d := range dirs { // parents come first
		if !job.Within(d, out) {
			out = append(out, d)
		}
	}
	return out
}
