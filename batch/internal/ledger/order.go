package ledger

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/batch/internal/system"
)

// isOld reports whether the job was begun by a release that did not number its steps.
func (c *Calls) isOld() bool { return len(c.Steps) > 0 && c.Order == nil }

// number returns the position of a step, which is the same in every run.
func (c *Calls) number(step string) int {
	if !c.isOld() && !slices.Contains(c.Order, step) {
		c.Order = append(c.Order, step)
	}
	return max(slices.Index(c.Order, step), 0)
}

// BegunByOldRelease reports whether the ledger of this job is from a release without the srun stand-in. Its
// programs are stored under the commands that this release made of the calls.
//
// Expected errors: those of the file system and of the batch system.
func BegunByOldRelease(ctx context.Context, s system.System, dir string) (bool, error) {
	quiet := func(string) {}
	j, err := system.AwaitJob(ctx, s, quiet)
	if err == nil {
		j, err = Resolve(ctx, dir, j, s, quiet)
	}
	var c Calls
	if err == nil {
		err = ReadJSON(filepath.Join(dir, j.ID, CallsName), &c)
	}
	return c.isOld(), err
}

// SubmitOnce records successors in the ledgers below dir, and calls submitted for each.
func SubmitOnce(dir string, s system.System, submitted func(id string)) system.Once {
	return func(ctx context.Context, j system.Job, submit func(string) (system.Identity, error)) error {
		j, err := Resolve(ctx, dir, j, s, func(string) {})
		if err != nil {
			return err
		}
		return (&Ledger{Dir: filepath.Join(dir, j.ID), Job: j}).Update(ctx, func(c *Calls) error {
			if c.Submitter == j.Run {
				return nil
			}
			id, err := submit(j.ID)
			if err == nil {
				c.Submitter = j.Run
			}
			if err == nil && id.Number != "" {
				c.Heir = system.JobID(id.Number) // a sweep spares the ledger while that job waits
				delete(c.Jobs, c.Heir)           // numbers repeat
				c.AddJob(c.Heir, id)
				submitted(id.Number)
			}
			return err
		})
	}
}
