package rollback

import (
	"context"
	"errors"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/scratch"
)

// selectPlaces finds the places that are rolled back: all in Options.Own, and elsewhere those that the job has
// created, and has changed or removed since the epoch.
func (rb *Rollback) selectPlaces() {
	rb.places = map[string]bool{}
	t, root := rb.cfg.Scratch, rb.snap.Root()
	for _, at := range rb.snap.Shared.Places {
		switch {
		case rb.cfg.Own.Contain(at.Path):
			rb.places[at.Path] = true
		case !at.Created || t == nil || t.Journal == nil:
		case t.Journal.ChangedScratch(at.Path), at.Mode&unix.S_IFMT == unix.S_IFDIR: // the journal leaves a directory's times changed
			rb.places[at.Path] = true
		case rb.places[filepath.Dir(at.Path)]:
			rb.places[at.Path] = errors.Is(unix.Lstat(root+at.Path, &unix.Stat_t{}), unix.ENOENT)
		}
	}
}

// fromImage reports whether rollBackScratch restores the contents of a file.
func (rb *Rollback) fromImage(path string) bool { return rb.places[path] && rb.snap.Scratch.Has(path) }

// rollBackScratch restores the names of the selected places, and the contents of those that are no objects.
func (rb *Rollback) rollBackScratch(ctx context.Context) error {
	root := rb.snap.Root()
	if root == "" {
		return nil
	}
	if err := rollBackNames(rb.cfg.Own, rb.places, root, rb.snap); err != nil {
		return err
	}
	files := &scratch.Restorer{Root: root, Permit: rb.cfg.Permit}
	return rb.snap.Scratch.RollBack(ctx, files, rb.snap.Shared.Places, func(at *image.Place) bool { return rb.places[at.Path] })
}
