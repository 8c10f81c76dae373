package batch

import (
	"context"
	"path/filepath"
	"slices"
)

// isOld reports whether the job was begun by a release that did not number its steps.
func (c *calls) isOld() bool { return len(c.Steps) > 0 && c.Order == nil }

// number returns the position of a step, which is the same in every run.
func (c *calls) number(step string) int {
	if !c.isOld() && !slices.Contains(c.Order, step) {
		c.Order = append(c.Order, step)
	}
	return max(slices.Index(c.Order, step), 0)
}

// BegunByOldRelease reports whether the ledger of this job is from a release without the srun stand-in. Its
// programs are stored under the commands that this release made of the calls.
//
// Expected errors: those of the file system and of the batch system.
func BegunByOldRelease(ctx context.Context, s System, dir string) (bool, error) {
	quiet := func(string) {}
	j, err := jobOf(ctx, s, quiet)
	if err == nil {
		j, err = settled(ctx, dir, j, s, quiet)
	}
	var c calls
	if err == nil {
		err = readJSON(filepath.Join(dir, j.ID, callsName), &c)
	}
	return c.isOld(), err
}
