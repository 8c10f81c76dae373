package solo

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"

	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel/tasktime"
	"github.com/lampause/lampause/job"
)

// tableFile leads to the tables that are in force for a program under `lam proc`. Rollbacks and restarts write it, and
// checkpoints read it.
type tableFile memoryFile

const tableName = "lam-identities"

func (t tableFile) load() (shown handlers.Tables, err error) {
	f, err := memoryFile(t).open(tableName, os.O_RDONLY)
	if f == nil {
		return shown, err
	}
	in := json.NewDecoder(f)
	if err = cmp.Or(in.Decode(&shown.Files), in.Decode(&shown.Times)); errors.Is(err, io.EOF) {
		err = nil
	}
	return shown, errors.Join(err, f.Close())
}

func (t tableFile) loadFiles() (*fileid.Table, error) {
	shown, err := t.load()
	return shown.Files, err
}

func (t tableFile) loadTimes() (tasktime.Table, error) {
	shown, err := t.load()
	return shown.Times, err
}

func (t tableFile) store(shown handlers.Tables) error {
	f, err := memoryFile(t).open(tableName, os.O_WRONLY|os.O_TRUNC)
	if f == nil {
		return err
	}
	out := json.NewEncoder(f)
	return errors.Join(out.Encode(shown.Files), out.Encode(shown.Times), f.Close())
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
