package batch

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

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/scratchdir"
	"github.com/lampause/lampause/job"
)

// Sites give each run its own $TMPDIR, and remove it afterwards. A restarted program still has the first
// run's path in its memory, so the engine mounts this run's directory there.

// MovedDir is a directory that the program knows as Old, and that is at New in this run.
type MovedDir struct{ Old, New string }

// MovedDirs are all of them.
type MovedDirs []MovedDir

// path returns the path that a file of the program has outside of its namespaces.
func (all MovedDirs) path(path string) string {
	for _, d := range all {
		if job.Within(path, []string{d.Old}) {
			return d.New + path[len(d.Old):]
		}
	}
	return path
}

// apply returns m with the paths that its files have outside of the program's namespaces.
func (all MovedDirs) apply(m *image.Manifest) *image.Manifest {
	for _, d := range all {
		m = m.Renamed(d.Old, d.New)
	}
	return m
}

// siteTemp returns the temporary directory of this run. It has no symbolic links, like all paths of an image.
func (c *carrier) siteTemp() string {
	if s := c.rules.sandbox; s != nil {
		return s.path(stateName)
	}
	base := "/tmp"
	for _, v := range c.Program.Env {
		if dir, ok := strings.CutPrefix(v, "TMPDIR="); ok && filepath.IsAbs(dir) && os.MkdirAll(dir, 0o700) == nil && writable(dir) {
			base = dir
		}
	}
	return resolved(base)
}

// resolved returns path without symbolic links, or as it is if it does not exist.
func resolved(path string) string {
	plain, _ := filepath.EvalSymlinks(path)
	return cmp.Or(plain, path)
}

func writable(dir string) bool { return unix.Access(dir, unix.W_OK|unix.X_OK) == nil }

// makeTemp gives the program a TMPDIR of its own, below the usual one, unless it shares that with the script.
func (c *carrier) makeTemp() error {
	sum := sha256.Sum256([]byte(c.step.Dir))
	parent, scratch := c.siteTemp(), &c.step.Record.Scratch
	if c.planScratch(); scratch.Shared && writable("/tmp") { // scripts copy and remove all of $TMPDIR
		parent = resolved("/tmp")
	}
	dir := filepath.Join(parent, "lam-"+hex.EncodeToString(sum[:4]))
	if err := errors.Join(removeAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return fmt.Errorf("a place for temporary files: %w", err)
	}
	c.step.Record.Temp, c.step.Record.TempAt, scratch.Scope.Private = dir, "", dir
	if s := c.rules.sandbox; s != nil && job.Within(resolved(os.TempDir()), []string{s.dir}) {
		return nil // all of the sandbox travels, and output is expected there
	}
	if scratch.Shared {
		return nil
	}
	c.Program.Env = append(slices.DeleteFunc(slices.Clone(c.Program.Env), func(v string) bool { return strings.HasPrefix(v, "TMPDIR=") }), "TMPDIR="+dir)
	return nil
}

// placeTemp decides where a restart recreates the program's TMPDIR, and removes what earlier runs left there.
func (c *carrier) placeTemp() error {
	r := &c.step.Record
	if r.Scratch.Scope.Private == "" { // of an earlier release
		r.Scratch.Scope = scratchdir.Scope{Home: homeDir(), Private: r.Temp}
	}
	_ = r.removeTemp() //nolint:errcheck // it may be out of reach now; what matters is removed below
	was, now := filepath.Dir(r.Temp), c.siteTemp()
	r.TempAt = filepath.Join(now, filepath.Base(r.Temp))
	c.moved = append(c.moved, slices.DeleteFunc(c.movedScratch(r.Scratch.Scope.Named), func(d MovedDir) bool {
		return !vacated(d.Old) && !r.Scratch.Staged && !slices.Contains(r.Scratch.Scope.PerJob, d.Old)
	})...)
	switch {
	case c.rules.sandbox != nil: // it has moved as a whole
	case c.moved.path(was) != was:
		r.TempAt = c.moved.path(r.Temp)
	case was != now && vacated(was): // the program also finds what the script has staged again
		c.moved = slices.Insert(c.moved, 0, MovedDir{Old: was, New: now})
	case writable(was):
		r.TempAt = ""
	default:
		c.moved = slices.Insert(c.moved, 0, MovedDir{Old: r.Temp, New: r.TempAt})
		return errors.Join(r.removeTemp(), os.Mkdir(r.TempAt, 0o700))
	}
	return r.removeTemp()
}

// replaceMissing gives the program a directory beside its private one for each per-job directory that a variable
// had named, and that this run neither has nor can make, as on a node without such a disk. Others may hold results.
func (c *carrier) replaceMissing() error {
	r := &c.step.Record
	named := slices.Collect(maps.Values(r.Scratch.Scope.Named))
	for i, dir := range r.Scratch.Scope.PerJob {
		if above, _, err := filesys.Nearest(dir); !slices.Contains(named, dir) || c.moved.path(dir) != dir || err == nil && writable(above) {
			continue
		}
		other := fmt.Sprint(cmp.Or(r.TempAt, r.Temp), ".", i)
		if err := os.MkdirAll(other, 0o700); err != nil {
			return err
		}
		c.moved = append(c.moved, MovedDir{Old: dir, New: other})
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

// removeTemp removes the program's TMPDIR from this node, and the directories of replaceMissing.
func (r *Record) removeTemp() error {
	dir := cmp.Or(r.TempAt, r.Temp)
	if dir == "" {
		return nil
	}
	err := removeAll(dir)
	for i := range r.Scratch.Scope.PerJob {
		err = errors.Join(err, removeAll(fmt.Sprint(dir, ".", i)))
	}
	return err
}

// lostWithTemp reports whether old is this call, checkpointed in a working directory that was part of an
// earlier run's $TMPDIR, by a release that did not store such a directory.
func (c *carrier) lostWithTemp(old *Step) bool {
	r := &old.Record
	was, now := filepath.Dir(r.Temp), c.siteTemp()
	if r.Temp == "" || r.Status != nil || len(r.Marks) == 0 || was == now || !job.Within(r.Program.Dir, []string{was}) {
		return false
	}
	same := func(a, b string) bool { return strings.ReplaceAll(a, was, now) == b }
	return same(r.Program.Dir, c.Program.Dir) && slices.EqualFunc(r.Program.Argv, c.Program.Argv, same)
}
