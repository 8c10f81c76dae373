package inputs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/helper"
)

// Helpers are the open files of Manifest.Helpers, in their order.
type Helpers []*os.File

// Close closes the files.
func (all Helpers) Close() {
	for _, f := range all {
		f.Close()
	}
}

// OpenHelpers sets m.Helpers to the programs of lampause that its processes execute. executable returns the link
// to the program of m.Processes[i]; if that process has moved on, the program is looked for in the tree root.
func (x *Cache) OpenHelpers(ctx context.Context, root string, m *image.Manifest, executable func(i int) string) (all Helpers, _ error) {
	m.Helpers = nil
	if !x.KeepInputs {
		return nil, nil
	}
	x.mu.Lock()
	known := x.programs
	x.mu.Unlock()
	sums := map[image.MappedFile]uint64{}
	for i := range m.Processes {
		p := &m.Processes[i]
		sum, examined := known[p.Exe]
		if _, done := sums[p.Exe]; done || p.Exited != nil || image.ContainerOnly(p.Exe.Path) {
			continue
		}
		if examined && sum == 0 {
			sums[p.Exe] = 0
			continue
		}
		f := openVersion(&p.Exe, executable(i), root+p.Exe.Path)
		if f == nil {
			continue
		}
		var err error
		if !examined && helper.IsProgram(f) {
			sum, err = new(image.InputSum).Continue(ctx, f, p.Exe.Size)
		}
		if sums[p.Exe] = sum; sum == 0 {
			f.Close()
		} else {
			all, m.Helpers = append(all, f), append(m.Helpers, image.Helper{Path: p.Exe.Path, Size: p.Exe.Size, Object: p.ExeObject, Copy: sum})
		}
		if err != nil {
			all.Close()
			return nil, fmt.Errorf("read %s: %w", p.Exe.Path, err)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.programs = sums
	return all, nil
}

// openVersion opens the first of paths that leads to the file as want describes it; nil if none does.
func openVersion(want *image.MappedFile, paths ...string) *os.File {
	for _, path := range paths {
		f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
		if err != nil {
			continue
		}
		if _, same := (&inputFile{Input: image.Input{MappedFile: *want}}).stat(f); same {
			return f
		}
		f.Close()
	}
	return nil
}

// Store adds the copies of m.Helpers to an image that has everything else. Where room is short, it leaves out
// those that are still installed: a checkpoint is worth more. The next epoch tries again.
func (all Helpers) Store(ctx context.Context, m *image.Manifest, w *image.Writer) error {
	for i, f := range all {
		h := &m.Helpers[i]
		switch err := w.Helper(ctx, h, f); {
		case h.Object == 0 && (errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)):
			h.Copy = 0
		case err != nil:
			return fmt.Errorf("keep a copy of %s: %w", h.Path, err)
		}
	}
	return nil
}

// isHelper reports whether the file at path is among m.Helpers.
func isHelper(m *image.Manifest, path string) bool {
	return slices.ContainsFunc(m.Helpers, func(h image.Helper) bool { return h.Path == path && h.Object == 0 })
}
