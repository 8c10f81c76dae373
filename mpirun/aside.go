package mpirun

import (
	"context"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/journal"
)

// describeAside returns the last line of a job whose rollbacks have set data aside. A batch job prints its own.
func (s *session) describeAside(ctx context.Context, ended control.Ended) []string {
	ctx, cancel := context.WithTimeout(ctx, lastWait)
	defer cancel()
	d, err := s.client.Job(ctx, s.id)
	if err != nil || d.Spec.BatchJob != "" || !d.Spec.Undoes() {
		return nil
	}
	stores := journal.AsideDirs(journal.Config{Dirs: d.Spec.FilesDirs, Key: d.Spec.FilesKey})
	for _, store := range stores {
		if ended.ExitCode == 0 {
			_ = aside.Prune(store) // as the nodes are about to do
		}
	}
	items, _ := aside.ListAll(stores) // lam aside reports a store that cannot be read
	if len(items) == 0 {
		return nil
	}
	return []string{aside.Summary(items)}
}
