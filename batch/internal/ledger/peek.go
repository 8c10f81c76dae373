package ledger

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/batch/internal/system"
)

// Peek reads a step that waits for the next run of a job, or outside of a job for that of a command. It writes
// nothing, so it works on a full disk. It returns nil if it finds none.
func Peek(ctx context.Context, s system.System, dir string, argv []string) *Step {
	j, err := s.Job(ctx)
	if err == nil {
		j, err = Resolve(ctx, dir, j, s, func(string) {})
	}
	if err != nil {
		return nil
	}
	steps, _ := listJob(dir, cmp.Or(j.ID, noJob)) //nolint:errcheck // then there are none
	for _, one := range steps {
		if step, err := ReadStep(one.Dir); err == nil && one.State != StateEnded && (j.ID != "" || slices.Equal(one.Program.Argv, argv)) {
			step.Ledger = &Ledger{Dir: filepath.Dir(one.Dir), Job: j}
			return step
		}
	}
	return nil
}
