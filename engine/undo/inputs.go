package undo

import (
	"context"
	"errors"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/migrate"
)

// Inputs compares the files that the processes of an image read with those that a restart would give them.
type Inputs struct {
	Files      journal.Config
	Epoch      job.Epoch // to which Files are rolled back first; 0: they are not
	Policy     job.FilePolicy
	OnConflict job.OnConflict
	Root       string // the file tree of the processes; "" is ours

	OldPrograms []string // as in migrate.Config
}

// Conflicts lists the files that would keep m from being restored after the rollback. It changes nothing.
//
// Expected errors: those of migrate.Conflicts.
func (in Inputs) Conflicts(ctx context.Context, m *image.Manifest) ([]job.Conflict, error) {
	cfg := migrate.Config{Files: in.Policy, OnConflict: in.OnConflict, Exempt: in.Files.Exempt, OldPrograms: in.OldPrograms}
	if lost := journal.LostDirs(in.Files); len(lost) > 0 {
		return lost, nil
	}
	unseen := func(path string) bool { return in.Root == "" && job.Within(path, []string{mask.Spool}) } // the restart checks it
	j, err := journal.Find(in.Files)
	if err != nil { // the rollback reports that
		return migrate.Conflicts(ctx, cfg, in.Root, m, unseen)
	}
	var overruled []job.Conflict
	if in.OnConflict == job.ConflictSetAside {
		overruled, err = journal.Conflicts(in.Files, in.Epoch)
	}
	found, failed := migrate.Conflicts(ctx, cfg, in.Root, m, func(path string) bool {
		return unseen(path) || j.Pending(in.Epoch, path) || names(overruled, path)
	})
	return found, errors.Join(err, failed, j.Close())
}

func names(conflicts []job.Conflict, path string) bool {
	return slices.ContainsFunc(conflicts, func(c job.Conflict) bool { return c.Path == path })
}
