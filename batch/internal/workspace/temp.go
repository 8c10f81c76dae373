package workspace

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
)

// Sites give each run its own $TMPDIR, and remove it afterwards. A restarted program still has the first
// run's path in its memory, so the engine mounts this run's directory there.

// MovedDir is a directory that the program knows as Old, and that is at New in this run.
type MovedDir struct{ Old, New string }

// MovedDirs are all of them.
type MovedDirs []MovedDir

// Path returns the path that a file of the program has outside of its namespaces.
func (all MovedDirs) Path(path string) string {
	for _, d := range all {
		if job.Within(path, []string{d.Old}) {
			return d.New + path[len(d.Old):]
		}
	}
	return path
}

// Apply returns m with the paths that its files have outside of the program's namespaces.
func (all MovedDirs) Apply(m *image.Manifest) *image.Manifest {
	for _, d := range all {
		m = m.Renamed(d.Old, d.New)
	}
	return m
}

// SiteTemp returns the temporary directory of this run. It has no symbolic links, like all paths of an image.
func (w *Space) SiteTemp() string {
	if s := w.Sandbox; s != nil {
		return s.StateDir()
	}
	if dir := scratchdir.ChosenTemp(w.Program.Env); filepath.IsAbs(dir) && os.MkdirAll(dir, 0o700) == nil && host.Writable(dir) {
		return host.Resolved(dir)
	}
	return host.Resolved("/tmp")
}

// privateParent returns where the program's private directory is made. If possible, that is outside of a chosen
// $TMPDIR: scripts copy and remove all of that.
func (w *Space) privateParent() string {
	site := w.SiteTemp()
	if w.Sandbox != nil || scratchdir.ChosenTemp(w.Program.Env) == "" {
		return site
	}
	for _, dir := range []string{"/tmp", "/var/tmp"} {
		if dir = host.Resolved(dir); host.Writable(dir) && !job.Within(dir, []string{site}) {
			return dir
		}
	}
	return site
}

// MakeTemp gives the program a private directory, for the files of lampause and MPI. The engine also makes it the
// $TMPDIR of a program that has none.
func (w *Space) MakeTemp() error {
	sum := sha256.Sum256([]byte(w.Step.Dir))
	dir := filepath.Join(w.privateParent(), "lam-"+hex.EncodeToString(sum[:4]))
	if w.Sandbox == nil {
		dir = filesys.FindUsable(dir, host.Resolved("/var/tmp"), host.Resolved("/dev/shm"))
	}
	w.planScratch()
	if err := errors.Join(host.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return fmt.Errorf("a place for temporary files: %w", err)
	}
	w.Step.Record.Temp, w.Step.Record.TempAt, w.Step.Record.Scratch.Scope.Private = dir, "", dir
	return nil
}

// PlaceTemp decides where a restart recreates the program's private directory, and removes what earlier runs left there.
func (w *Space) PlaceTemp() error {
	r := &w.Step.Record
	if r.Scratch.Scope.Private == "" { // of an earlier release
		r.Scratch.Scope = scratchdir.Scope{Home: host.HomeDir(), Private: r.Temp}
	}
	_ = r.RemoveTemp() //nolint:errcheck // it may be out of reach now; what matters is removed below
	was, now := filepath.Dir(r.Temp), w.SiteTemp()
	r.TempAt = filepath.Join(now, filepath.Base(r.Temp))
	w.Moved = append(w.Moved, slices.DeleteFunc(w.MovedScratch(r.Scratch.Scope.Named), func(d MovedDir) bool {
		return !vacated(d.Old) && !r.Scratch.Staged && !slices.Contains(r.Scratch.Scope.PerJob, d.Old)
	})...)
	switch {
	case w.Sandbox != nil: // it has moved as a whole
	case w.Moved.Path(was) != was:
		r.TempAt = w.Moved.Path(r.Temp)
	case was != now && vacated(was) && slices.Contains(r.Scratch.Scope.PerJob, was) && !slices.Contains(w.ScratchScope().PerJob, now):
		// All of a per-job directory is stored, and this one has the files of others.
		w.Moved = slices.Insert(w.Moved, 0, MovedDir{Old: was, New: r.TempAt})
		return errors.Join(r.RemoveTemp(), os.Mkdir(r.TempAt, 0o700))
	case was != now && vacated(was): // the program also finds what the script has staged again
		w.Moved = slices.Insert(w.Moved, 0, MovedDir{Old: was, New: now})
	case host.Writable(was):
		r.TempAt = ""
	default:
		w.Moved = slices.Insert(w.Moved, 0, MovedDir{Old: r.Temp, New: r.TempAt})
		return errors.Join(r.RemoveTemp(), os.Mkdir(r.TempAt, 0o700))
	}
	return r.RemoveTemp()
}

// ReplaceMissing gives the program a directory beside its private one for each per-job directory that a variable
// had named, and that this run neither has nor can make, as on a node without such a disk. Others may hold results.
// A local $TMPDIR is created, or replaced likewise.
func (w *Space) ReplaceMissing() error {
	r := &w.Step.Record
	named := slices.Collect(maps.Values(r.Scratch.Scope.Named))
	for i, dir := range r.Scratch.Scope.PerJob {
		if above, _, err := filesys.Nearest(dir); !slices.Contains(named, dir) || w.Moved.Path(dir) != dir || err == nil && host.Writable(above) {
			continue
		}
		other := fmt.Sprint(cmp.Or(r.TempAt, r.Temp), ".", i)
		if err := os.MkdirAll(other, 0o700); err != nil {
			return err
		}
		w.Moved = append(w.Moved, MovedDir{Old: dir, New: other})
	}
	if dir := r.Scratch.Scope.Temp; w.Moved.Path(dir) == dir && scratchdir.MakeTemp(dir) != "" {
		w.Moved = append(w.Moved, MovedDir{Old: dir, New: r.StandIn()})
		return os.MkdirAll(r.StandIn(), 0o700)
	}
	return nil
}

// vacated reports whether a mount on dir would hide nothing: it is out of reach, or empty and not shared.
func vacated(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return unix.Access(dir, unix.X_OK) != nil
	}
	defer f.Close()
	st, err := f.Stat()
	_, end := f.Readdirnames(1)
	return err == nil && st.Mode()&os.ModeSticky == 0 && errors.Is(end, io.EOF)
}

// LostWithTemp reports whether old is this call, checkpointed in a working directory that was part of an
// earlier run's $TMPDIR, by a release that did not store such a directory.
func (w *Space) LostWithTemp(old *ledger.Step) bool {
	r := &old.Record
	was, now := filepath.Dir(r.Temp), w.SiteTemp()
	if r.Temp == "" || r.Status != nil || len(r.Marks) == 0 || was == now || !job.Within(r.Program.Dir, []string{was}) {
		return false
	}
	same := func(a, b string) bool { return strings.ReplaceAll(a, was, now) == b }
	return same(r.Program.Dir, w.Program.Dir) && slices.EqualFunc(r.Program.Argv, w.Program.Argv, same)
}
