package ledger

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/internal/wait"
)

// ReadJSON reads path into v. A missing file is no error: v stays as it is.
func ReadJSON(path string, v any) error {
	if err := ledgerFormat.Load(path, v); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// lockSlice is the pause between two tries to take a lock.
const lockSlice = 50 * time.Millisecond

// lockFile takes the lock of path, on storage that other nodes may share, until the
// file is closed. waiting is called once if that takes longer than a moment.
//
// Expected errors: ctx's; those of statefile.Lock but for statefile.ErrLocked.
func lockFile(ctx context.Context, path string, waiting func()) (*os.File, error) {
	begin := time.Now()
	for told := false; ; {
		f, err := statefile.Lock(path)
		if errors.Is(err, statefile.ErrNoLocks) {
			return nil, fmt.Errorf("%w; keep checkpoints on another file system with --lam-dir", err)
		}
		if !errors.Is(err, statefile.ErrLocked) {
			return f, err
		}
		if !told && waiting != nil && time.Since(begin) > time.Second { // IsLocked holds it for a moment
			told = true
			waiting()
		}
		if !wait.Sleep(ctx, lockSlice) {
			return nil, fmt.Errorf("lock %s: somebody has it: %w", path, context.Cause(ctx))
		}
	}
}
