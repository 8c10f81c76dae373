// Package helper knows the programs of lampause that run inside jobs: the keeper of a launcher, its ssh, and the
// stand-in for srun. Their processes are in checkpoints, and can be restored only with the very same build.
// Images have a copy of it (image.Helper). For those that do not, this package finds the build.
package helper

import (
	"context"
	"debug/buildinfo"
	"debug/elf"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// Variable names directories with earlier builds, separated as in PATH. It is no key of the configuration files, as
// the releases that share those would refuse it.
const Variable = "LAM_OLD_PROGRAMS"

func names() []string { return []string{"lam", "lamd", "mpirun"} }

// IsProgram reports whether a file is lam, lamd or mpirun, of any build and under any name.
func IsProgram(file io.ReaderAt) bool {
	if f, err := elf.NewFile(file); err != nil || f.Section(".go.buildinfo") == nil { // buildinfo would search all its data
		return false
	}
	info, err := buildinfo.Read(file)
	if err != nil {
		return false
	}
	name, ours := strings.CutPrefix(info.Path, "github.com/lampause/lampause/cmd/")
	return ours && slices.Contains(names(), name)
}

// Of returns the helper that process p of an image executes, or nil. Releases up to c984175b have not recorded
// that; their programs are known by their names, and by the lack of the build-id that a C compiler adds.
func Of(m *image.Manifest, p *image.Process) *image.Helper {
	if p.Exited != nil {
		return nil
	}
	if i := slices.IndexFunc(m.Helpers, func(h image.Helper) bool { return h.Path == p.Exe.Path && h.Object == p.ExeObject }); i >= 0 {
		return &m.Helpers[i]
	}
	self, _ := os.Executable() // for an installation under another name
	named := slices.Contains(names(), filepath.Base(p.Exe.Path)) || p.Exe.Path == self
	if !named || p.Exe.BuildID != "" || p.Container != 0 {
		return nil
	}
	return &image.Helper{Path: p.Exe.Path, Size: p.Exe.Size, Object: p.ExeObject}
}

// Dirs returns where a user has earlier builds: what Variable names, what `./run rebuild` has made, and PATH.
func Dirs(getenv func(string) string) (dirs []string) {
	for _, dir := range filepath.SplitList(getenv(Variable)) {
		dirs = append(dirs, dir, filepath.Join(dir, "bin"))
	}
	if home := getenv("HOME"); home != "" {
		dirs = append(dirs, filepath.Join(home, ".cache/lam/programs"))
	}
	dirs = append(dirs, filepath.SplitList(getenv("PATH"))...)
	for i, dir := range dirs {
		if abs, err := filepath.Abs(dir); err == nil {
			dirs[i] = abs
		}
	}
	return dirs
}

// Installed reports whether the file at path is still the program of h, which exe describes.
func Installed(ctx context.Context, h *image.Helper, exe *image.MappedFile, path string) bool {
	if h.Copy == 0 {
		return matches(exe, path)
	}
	if st, err := os.Stat(path); err != nil || st.Size() != h.Size {
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	sum, err := new(image.InputSum).Continue(ctx, f, h.Size)
	return err == nil && sum == h.Copy
}

func matches(want *image.MappedFile, path string) bool {
	if st, err := os.Stat(path); err != nil || !st.Mode().IsRegular() || st.Size() != want.Size {
		return false
	}
	now, err := image.IdentifyFile(path)
	return err == nil && want.Same(now) == nil
}

// Find returns the path of the program that want identifies: in dirs, or beside its old path. Its name may have
// a suffix, as in lam.old.
//
// Expected errors: *MissingError.
func Find(want *image.MappedFile, dirs []string) (string, error) {
	missing, seen := &MissingError{Program: *want}, map[string]bool{}
	for _, dir := range append(slices.Clone(dirs), filepath.Dir(want.Path)) {
		if seen[dir] {
			continue
		}
		seen[dir] = true
		entries, err := os.ReadDir(dir)
		if os.IsPermission(err) {
			missing.Rejected = append(missing.Rejected, dir+" cannot be read")
		}
		for _, e := range entries {
			named := slices.ContainsFunc(append(names(), filepath.Base(want.Path)), func(name string) bool { return strings.HasPrefix(e.Name(), name) })
			switch path := filepath.Join(dir, e.Name()); {
			case named && want.SHA256+want.BuildID != "" && matches(want, path):
				return path, nil
			case e.Name() == filepath.Base(want.Path) && path != want.Path:
				missing.Rejected = append(missing.Rejected, path+" is another build")
			}
		}
	}
	return "", missing
}

// MissingError refuses a restart for lack of an earlier build. Nothing was changed, and no other node would do.
type MissingError struct {
	Program  image.MappedFile
	Rejected []string // why likely places were of no use
}

// Error implements error.
func (e *MissingError) Error() string {
	text := fmt.Sprintf("lampause was upgraded, and the checkpoint needs the earlier %s, of which it has no copy. The checkpoint is kept.", e.Program.Path)
	for _, why := range e.Rejected {
		text += "\n  " + why + "."
	}
	text += "\n  If you still have that program, name its directory, and resume the job:\n    export " + Variable + "=DIRECTORY"
	if sum := e.Program.SHA256; sum != "" {
		name := names()[max(0, slices.Index(names(), filepath.Base(e.Program.Path)))]
		text += fmt.Sprintf("\n  Or build it again, in the checkout that it was installed from:\n    ./run rebuild %s %.16s", name, sum)
	}
	return text
}

// ExitCode returns job.ExitConflict.
func (*MissingError) ExitCode() int { return job.ExitConflict }
