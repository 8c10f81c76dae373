package ledger

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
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

// awaitLock takes the lock of path with take, on storage that other nodes may
// share. waiting is called once if that takes longer than a moment.
//
// Expected errors: ctx's; those of statefile.Lock but for statefile.ErrLocked.
func awaitLock[Lock any](ctx context.Context, path string, waiting func(), take func(string) (*Lock, error)) (*Lock, error) {
	begin := time.Now()
	for told := false; ; {
		f, err := take(path)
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
