package solo

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// theJob is the job number in images of `lam proc`: there is only one job.
const theJob job.ID = 1

// OpenDir opens a directory of images; with create it is made if needed.
func OpenDir(path string, create bool) (*image.JobDir, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	if create {
		if err := os.Mkdir(abs, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
			return nil, err
		}
	}
	d, err := image.OpenJob(abs, theJob)
	if err != nil || !create {
		return d, err
	}
	// A restart refuses other users' images: fail now rather than when the program is gone.
	if err := d.BelongsTo(os.Geteuid()); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// OpenImage opens the image that "DIR" (the newest) or "DIR@EPOCH" names.
//
// Expected errors: those of image.JobDir.Open; one that says that DIR is empty.
func OpenImage(arg string) (*image.Reader, error) {
	path, number, given := arg, "", false
	if i := strings.LastIndexByte(arg, '@'); i > 0 {
		if _, err := os.Stat(arg); err != nil {
			path, number, given = arg[:i], arg[i+1:], true
		}
	}
	d, err := OpenDir(path, false)
	if err != nil {
		return nil, err
	}
	defer d.Close() //nolint:errcheck // readers have files of their own
	var epoch job.Epoch
	if given {
		n, err := strconv.ParseUint(number, 10, 64)
		if err != nil || n == 0 {
			return nil, usage("epoch %q: not a positive number", number)
		}
		epoch = job.Epoch(n)
	} else {
		all, err := d.Epochs()
		if err != nil {
			return nil, err
		}
		for _, e := range all {
			if len(e.Pods) > 0 {
				epoch = e.Epoch
			}
		}
		if epoch == 0 {
			return nil, fmt.Errorf("%s: no image in it: %w", path, image.ErrIncomplete)
		}
	}
	return d.Open(epoch, 0)
}

// ownImage is OpenImage for an image that is going to run: it refuses another user's image.
//
// Expected errors: those of OpenImage and of image.Reader.BelongsTo.
func ownImage(arg string) (*image.Reader, error) {
	r, err := OpenImage(arg)
	if err != nil {
		return nil, err
	}
	if err := r.BelongsTo(os.Geteuid()); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}
