package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/helper"
)

// After an upgrade, the processes of lampause's own programs come back as if they had run through it: they
// execute a deleted file, and start the installed program when they start themselves.

// filler writes the contents of a file that stands in for one that was replaced.
type filler func(ctx context.Context, r *image.Reader, to *os.File) error

// planHelpers finds the builds of the helpers of m that are no longer installed. It returns the paths that need
// no further check. Files that skip selects are left to other means.
//
// Expected errors: *helper.MissingError.
func (p *inputPlan) planHelpers(ctx context.Context, cfg *Config, root string, m *image.Manifest, skip func(path string) bool) (map[string]bool, error) {
	planned := map[string]bool{}
	for i := range m.Processes {
		exe, h := &m.Processes[i].Exe, helper.Of(m, &m.Processes[i])
		if h == nil || h.Object != 0 || planned[h.Path] || skip(h.Path) {
			continue
		}
		if slices.ContainsFunc(m.Inputs, func(in image.Input) bool { return in.Path == h.Path && in.Copy != 0 }) {
			continue
		}
		if planned[h.Path] = true; helper.Installed(ctx, h, exe, root+h.Path) {
			continue
		}
		fill := func(ctx context.Context, r *image.Reader, to *os.File) error { return r.CopyHelper(ctx, h, to) }
		if h.Copy == 0 {
			found, err := helper.Find(exe, slices.Concat(cfg.OldPrograms, helper.Dirs(os.Getenv)))
			if err != nil {
				return nil, err
			}
			fill = func(_ context.Context, _ *image.Reader, to *os.File) error { return copyProgram(found, exe, to) }
		}
		p.differs = true
		p.substitute(&image.Input{MappedFile: *exe, Mode: 0o755}, fill)
	}
	return planned, nil
}

// copyProgram copies the file at path, which has to be the program that want identifies.
func copyProgram(path string, want *image.MappedFile, to *os.File) error {
	from, err := os.Open(path)
	if err != nil {
		return err
	}
	defer from.Close()
	if _, err := io.Copy(to, from); err != nil {
		return err
	}
	got, err := image.IdentifyOpen(to, path)
	if err != nil {
		return err
	}
	return want.Same(got)
}

// isHelper reports whether object id of m is the program of a helper.
func isHelper(m *image.Manifest, id int) bool {
	i := slices.IndexFunc(m.Processes, func(p image.Process) bool { return p.ExeObject == id })
	return i >= 0 && m.Objects[id-1].Kind == image.ObjectDeleted && helper.Of(m, &m.Processes[i]) != nil
}

// makeHelperFile creates the deleted file o under its old path, as helpers find the installed program by their
// /proc/self/exe. For a file system that is mounted nowhere, that link shows the path within it.
func makeHelperFile(ctx context.Context, cfg *Config, o *image.Object) (*os.File, error) {
	top, err := cfg.Tmpfs(ctx)
	if err != nil {
		return nil, fmt.Errorf("make a tmpfs: %w", err)
	}
	defer top.Close()
	path := procfs.OwnFD(int(top.Fd())) + filepath.Join("/", o.Name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o700)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(path); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
