package pid1

import (
	"context"
	"errors"
	"io"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// PIDs describes the ids of init's namespace.
//
// Expected errors: ErrGone; ctx.Err(); *Error.
func (c *Client) PIDs(ctx context.Context) (procfs.PIDs, error) {
	r, err := c.call(ctx, request{Op: opPIDs})
	return r.msg.PIDs, err
}

// readPIDs describes the ids of our pid namespace.
func readPIDs() (procfs.PIDs, error) {
	file, err := kernel.OpenLastPID()
	if err != nil {
		return procfs.PIDs{}, err
	}
	defer func() { _ = file.Close() }() // read only
	var text [16]byte
	n, err := file.ReadAt(text[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return procfs.PIDs{}, err
	}
	last, err := strconv.Atoi(strings.TrimSpace(string(text[:n])))
	return procfs.PIDs{Next: last + 1, Max: procfs.PIDMax()}, err
}

// setNextPID makes pid the next id that our pid namespace gives out, if it is free.
func setNextPID(pid int) error {
	file, err := kernel.OpenLastPID()
	if err != nil {
		return err
	}
	_, err = file.WriteAt([]byte(strconv.Itoa(pid-1)), 0)
	return errors.Join(err, file.Close())
}
