package pid1

import (
	"context"
	"errors"
	"os"
)

// Tmpfs returns the root of a new tmpfs that is mounted nowhere. It lasts until its last file is closed.
//
// Precondition: kernel.Fsopen is available.
// Expected errors: ErrGone; ctx.Err(); *Error.
func (c *Client) Tmpfs(ctx context.Context) (*os.File, error) {
	r, err := c.call(ctx, request{Op: opTmpfs})
	if err != nil {
		return nil, err
	}
	if len(r.fds) != 1 {
		closeAll(r.fds)
		return nil, errors.New("answer without a file system")
	}
	return os.NewFile(uintptr(r.fds[0]), "tmpfs"), nil
}
