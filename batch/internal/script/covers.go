package script

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/step"
)

// standIns returns the mounts that put StandIn in the place of Slurm's commands and ssh. The mounted file is
// only a #! line, so no process has it open or mapped at a checkpoint.
func (s *Script) standIns(resumes bool) (covers []carry.Mount, err error) {
	standIn := filepath.Join(s.dir, standInName)
	line, err := firstLineFor(s.Lam, StandInCommand)
	if err == nil {
		err = store(standIn, line+"\n"+s.dir) // a caller may have emptied its environment
	}
	if err != nil {
		return nil, err
	}
	if err := unix.Access(standIn, unix.X_OK); err != nil {
		return nil, fmt.Errorf("programs cannot run from %s: %w; choose another file system with --lam-dir", s.dir, err)
	}
	names := append(step.Names(), "sbatch", "salloc", "scontrol")
	for _, name := range []string{"scancel", "squeue", "ssh"} {
		// A release did not cover these, so its checkpoint may hold a process that runs the file itself.
		if kept, _ := fs.Glob(os.DirFS(s.dir), "slurm-*/bin/"+name+"*"); !resumes || len(kept) > 0 {
			names = append(names, name)
		}
	}
	for _, name := range names {
		for _, path := range s.installed(name) {
			switch {
			case slices.Contains(step.Names(), name):
			case isText(path): // a site's wrapper, which calls the binary
				continue
			default:
				err = errors.Join(err, s.keepOriginal(path))
			}
			covers = append(covers, carry.Mount{Source: standIn, Target: path})
		}
	}
	return covers, err
}

// installed returns the files of a command in PATH and in the usual places. It leaves out links to a program
// of another name, which may serve other commands as well.
func (s *Script) installed(name string) (paths []string) {
	for _, dir := range append(filepath.SplitList(s.Getenv("PATH")), "/usr/local/bin", "/usr/bin", "/bin") {
		path, err := filepath.EvalSymlinks(filepath.Join(dir, name))
		if err != nil || !filepath.IsAbs(path) || !strings.HasPrefix(filepath.Base(path), name) || slices.Contains(paths, path) {
			continue
		}
		if st, err := os.Stat(path); err == nil && st.Mode().IsRegular() && unix.Access(path, unix.R_OK|unix.X_OK) == nil {
			paths = append(paths, path)
		}
	}
	return paths
}

// keepOriginal copies a command that will be covered. It may look for its libraries relative to itself.
func (s *Script) keepOriginal(path string) error {
	program, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	copied := originalOf(s.dir, path)
	if err := store(copied, string(program)); err != nil {
		return err
	}
	if !strings.Contains(string(program), "$ORIGIN") {
		return nil
	}
	for _, name := range []string{"../../lib", "../../lib64"} {
		if err := os.Symlink(filepath.Join(path, name), filepath.Join(copied, name)); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
	}
	return nil
}

// originalOf returns where keepOriginal puts the command at path.
func originalOf(dir, path string) string {
	return filepath.Join(dir, fmt.Sprintf("slurm-%08x", crc32.ChecksumIEEE([]byte(filepath.Dir(path)))), "bin", filepath.Base(path))
}
