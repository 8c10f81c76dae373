package script

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch"
	"github.com/lampause/lampause/cmd/lam/internal/step"
	"github.com/lampause/lampause/internal/host/statefile"
)

// Names in the directory of Install.
const (
	spoolName       = "slurm_script" // the script, under Slurm's name for it
	environmentName = "environment"  // that the batch system gave it
	pathsName       = "paths"        // Settings.Submitted and Settings.Path
	standInName     = "stand-in"
	requeuedName    = "requeued" // exists if the script has requeued its own job
)

// Install implements batch.Script.
func (s *Script) Install(dir string, resumes bool) (argv []string, covers []batch.Mount, err error) {
	s.dir = dir
	path, stored := s.path, filepath.Join(dir, spoolName)
	if s.IsJob() {
		path = stored // the spool copy is elsewhere in the next run
	}
	if !resumes {
		err = errors.Join(s.storeText(stored),
			store(filepath.Join(dir, environmentName), strings.Join(os.Environ(), "\x00")),
			store(filepath.Join(dir, pathsName), s.Settings.Submitted+"\x00"+s.Settings.Path))
	} else if same, err := s.sameCommands(stored); err == nil && !same {
		return nil, nil, fmt.Errorf("the checkpoint is of a script with other commands: submit those of %s to resume, or start a job without LAM_BATCH_JOB", stored)
	}
	if err == nil && s.Getenv("SLURM_JOB_ID") != "" {
		covers, err = s.standIns()
	}
	return append([]string{s.Lam, StartCommand, dir}, s.command(path)...), covers, err
}

// commands returns the lines of a script without comments and without the call of lam protect.
func commands(text string) []string {
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return isComment(line) || callsProtect.MatchString(line) })
}

// storeText stores the script. Its beginning is enough unless it runs from there.
func (s *Script) storeText(path string) error {
	if s.whole || !s.IsJob() {
		return store(path, s.text)
	}
	f, err := os.Open(s.path)
	if err != nil {
		return err
	}
	return errors.Join(storeFrom(path, f), f.Close())
}

// store writes a file durably, unless it has that content: a checkpoint may refer to it.
func store(path, content string) error {
	if old, err := statefile.Read(path, int64(len(content))); err == nil && string(old) == content {
		return nil
	}
	return storeFrom(path, strings.NewReader(content))
}

func storeFrom(path string, content io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o700)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Sync(), f.Close())
}

// standIns returns the mounts that put StandIn in the place of Slurm's commands. The mounted file is only a
// #! line, so no process has it open or mapped at a checkpoint.
func (s *Script) standIns() (covers []batch.Mount, err error) {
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
	for _, name := range append(step.Names(), "sbatch", "salloc", "scontrol") {
		for _, path := range s.installed(name) {
			switch {
			case slices.Contains(step.Names(), name):
			case isText(path): // a site's wrapper, which calls the binary
				continue
			default:
				err = errors.Join(err, s.keepOriginal(path))
			}
			covers = append(covers, batch.Mount{Source: standIn, Target: path})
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

// Requeued implements batch.Script.
func (s *Script) Requeued(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, requeuedName))
	return err == nil
}
