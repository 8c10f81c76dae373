package streams

import (
	"fmt"
	"path/filepath"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// smallCopy is the size up to which a copy of output is kept however full the disk is, in bytes.
const smallCopy = 64 << 20

// checkBudget refuses to grow the copy of output at path from one size to another, if it would then be
// larger than the space that stays free. The program needs that space for its own files.
func checkBudget(path string, from, to int64) error {
	if to <= max(from, smallCopy) {
		return nil
	}
	if space, err := image.SpaceAt(filepath.Dir(path)); err == nil && space.Size > 0 && to > int64(space.Free)-(to-from) { //nolint:gosec // a size of a disk
		return errNoRoom(path, to)
	}
	return nil
}

func errNoRoom(path string, size int64) error {
	return fmt.Errorf("%s has too little space for a copy of %s of output (redirect it below lam: sh -c 'PROGRAM >FILE', or choose another --lam-dir)",
		filepath.Dir(path), job.SizeText(size))
}
