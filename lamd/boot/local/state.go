package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/lamd/internal/leftover"
)

// forgetLogs removes the replicas of an earlier cluster's log beneath a state
// directory. A new local cluster starts a new log, whatever its number of nodes;
// images stay, as they describe themselves.
func forgetLogs(state string) error {
	logs, err := filepath.Glob(filepath.Join(state, "*", "raft"))
	if err != nil {
		return fmt.Errorf("state directory %s: %w", state, err)
	}
	for _, l := range logs {
		if err := os.RemoveAll(l); err != nil {
			return fmt.Errorf("old log: %w", err)
		}
	}
	return nil
}

// ForgetAuthority removes what could admit hosts to a cluster that was halted on all of
// them, if it was booted here.
func ForgetAuthority(c *Cluster) error {
	if c.ID == "" {
		return nil
	}
	if err := trust.AuthorityFormat.Remove(c.Authority(c.ID)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// checkVersions refuses a state directory in which a newer release wrote one of the boot files, or
// a note of journals.
func checkVersions(state string, boots []string) error {
	for _, b := range boots {
		if err := statefile.BootFormat.CheckFile(b); errors.Is(err, statefile.ErrNewer) {
			return err
		}
	}
	return leftover.CheckVersions(state)
}

// purgeMax bounds the removal of all journals, of which there may be very many on a file server.
const purgeMax = 2 * time.Minute

// releaseState removes the state directory of an ended cluster when purge asks
// for it or when there is nothing in it that a later cluster could use: no
// image of any job. With files, the journals of the jobs' files go, too. It reports
// whether something was kept.
func releaseState(d paths.Dirs, purge, files bool) (kept bool, err error) {
	lock := filepath.Join(d.State, "cluster.lock")
	f, err := statefile.Lock(lock)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return true, fmt.Errorf("state directory: %w", err)
	}
	defer func() { _ = f.Close() }()
	images, err := filepath.Glob(filepath.Join(d.State, "*", "jobs", "*", "*"))
	if err != nil {
		return true, fmt.Errorf("state directory %s: %w", d.State, err)
	}
	if len(images) > 0 && !purge {
		return true, nil
	}
	nodes, err := filepath.Glob(filepath.Join(d.State, "*", bootFile))
	if err != nil {
		return true, fmt.Errorf("state directory %s: %w", d.State, err)
	}
	if err := checkVersions(d.State, nodes); err != nil {
		return true, err
	}
	if files { // else there may be images elsewhere to which they have to go back
		ctx, cancel := context.WithTimeout(context.Background(), purgeMax)
		defer cancel()
		err = leftover.RemoveAll(ctx, d.State)
	}
	for _, n := range nodes { // only what nodes of ours made
		err = errors.Join(err, os.RemoveAll(filepath.Dir(n)))
	}
	err = errors.Join(err, os.RemoveAll(d.Printed()), os.Remove(lock))
	_ = os.Remove(d.State) // fails when something else is in it
	return false, err
}
