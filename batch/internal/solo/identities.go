package solo

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"

	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/job"
)

// tableFile leads to the table of file identities that is in force for a program under `lam proc`. Rollbacks and
// restarts write it, and checkpoints read it.
type tableFile memoryFile

const tableName = "lam-identities"

func (t tableFile) load() (table *fileid.Table, err error) {
	f, err := memoryFile(t).open(tableName, os.O_RDONLY)
	if f == nil {
		return nil, err
	}
	if err = json.NewDecoder(f).Decode(&table); errors.Is(err, io.EOF) {
		err = nil
	}
	return table, errors.Join(err, f.Close())
}

func (t tableFile) store(table *fileid.Table) error {
	f, err := memoryFile(t).open(tableName, os.O_WRONLY|os.O_TRUNC)
	if f == nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(table), f.Close())
}

// restoreIdentities is undo.Identities.Restore for a command of `lam proc`.
func (f *procFiles) restoreIdentities(ctx context.Context, pod undo.Frozen, to undo.Return) (notes []job.Note, err error) {
	if f.asker == nil {
		return nil, nil
	}
	s := undo.Identities{Files: f.Files}
	if s.Shown, err = f.program.Table.load(); err != nil {
		return nil, err
	}
	to.Epoch = f.Target()
	notes, err = s.Restore(ctx, pod, to)
	return notes, errors.Join(err, f.program.Table.store(s.Shown))
}
