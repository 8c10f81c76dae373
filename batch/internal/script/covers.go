package script

import (
	"context"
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
	"github.com/lampause/lampause/batch/internal/system"
)

// storeStandIn writes a file that runs StandIn. It is only a #! line, so no process has it open or mapped at a checkpoint.
func (s *Script) storeStandIn(name string) (path string, _ error) {
	path = filepath.Join(s.dir, name)
	line, err := firstLineFor(s.Lam, StandInCommand)
	if err == nil {
		err = store(path, line+"\n"+s.dir) // a caller may have emptied its environment
	}
	if err != nil {
		return "", err
	}
	if err := unix.Access(path, unix.X_OK); err != nil {
		return "", fmt.Errorf("programs cannot run from %s: %w; choose another file system with --lam-dir", s.dir, err)
	}
	return path, nil
}

// coverScheduler returns the mounts that put StandIn in the place of the scheduler's commands and ssh, and serves
// its clients.
func (s *Script) coverScheduler(ctx context.Context, resumes bool) (covers []carry.Mount, err error) {
	scheduler, marker := s.Run.Scheduler(), filepath.Join(s.dir, systemName)
	if _, err := os.Stat(marker); resumes && err != nil { // releases up to 2683f688 covered none, so a process may run one
		return nil, nil //nolint:nilerr // the script resumes as it began
	}
	traits := scheduler.Traits()
	standIn, err := s.storeStandIn(standInName)
	if err == nil {
		_, err = s.storeStandIn(launcherShellName)
	}
	if err = errors.Join(err, store(marker, string(traits.Kind)), s.serveClients(context.WithoutCancel(ctx))); err != nil {
		return nil, err
	}
	for _, name := range slices.Concat(traits.Clients, traits.Starters) {
		for _, path := range installed(name, scheduler.SearchPath(system.NewClient(s.Getenv))) {
			covers = append(covers, carry.Mount{Source: standIn, Target: path})
		}
	}
	for _, path := range slices.DeleteFunc(installed("ssh", s.Getenv("PATH")), IsText) {
		covers, err = append(covers, carry.Mount{Source: standIn, Target: path}), errors.Join(err, s.keepOriginal(path))
	}
	return covers, err
}

// coverSlurm returns the mounts that put StandIn in the place of Slurm's commands and ssh.
func (s *Script) coverSlurm(resumes bool) (covers []carry.Mount, err error) {
	standIn, err := s.storeStandIn(standInName)
	if err != nil {
		return nil, err
	}
	names := append(step.Names(), "sbatch", "salloc", "scontrol")
	for _, name := range []string{"scancel", "squeue", "ssh"} {
		// A release did not cover these, so its checkpoint may hold a process that runs the file itself.
		if kept, _ := fs.Glob(os.DirFS(s.dir), "slurm-*/bin/"+name+"*"); !resumes || len(kept) > 0 {
			names = append(names, name)
		}
	}
	for _, name := range names {
		for _, path := range installed(name, s.Getenv("PATH")) {
			switch {
			case slices.Contains(step.Names(), name):
			case IsText(path): // a site's wrapper, which calls the binary
				continue
			default:
				err = errors.Join(err, s.keepOriginal(path))
			}
			covers = append(covers, carry.Mount{Source: standIn, Target: path})
		}
	}
	return covers, err
}

// installed returns the files of a command in a search path and in the usual places. It leaves out links to a program
// of another name, which may serve other commands as well.
func installed(name, search string) (paths []string) {
	for _, dir := range append(filepath.SplitList(search), "/usr/local/bin", "/usr/bin", "/bin") {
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
