package statefile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/lampause/lampause/job"
)

// Boot is the path of the file that holds the highest boot of a node. So a boot that
// was declared dead is never used again, not even after a restart of the whole
// cluster.
type Boot string

// BootFormat is the version of that file. Version 1 is the bare number.
const BootFormat Format = 1

// Last returns the highest boot so far, 0 before the first.
//
// Expected errors: ErrNewer, a damaged file, those of the file system.
func (b Boot) Last() (job.Boot, error) {
	text, err := Read(string(b), Small)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err == nil {
		err = BootFormat.Check(string(b), text)
	}
	if err != nil {
		return 0, fmt.Errorf("boot number: %w", err)
	}
	n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("boot number: %s: %w", b, err)
	}
	return job.Boot(n), nil
}

// AtLeast returns the boot to run as, not below want, and stores it durably.
//
// Expected errors: those of Last.
func (b Boot) AtLeast(want job.Boot) (job.Boot, error) {
	last, err := b.Last()
	if err != nil || last >= want {
		return last, err
	}
	if err := os.MkdirAll(filepath.Dir(string(b)), 0o700); err != nil {
		return 0, fmt.Errorf("boot number: %w", err)
	}
	if err := Replace(string(b), []byte(strconv.FormatUint(uint64(want), 10)+"\n")); err != nil {
		return 0, fmt.Errorf("boot number: %w", err)
	}
	return want, nil
}
