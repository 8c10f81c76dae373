package carry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// refuseOnFullDisk turns a full disk that has kept a program from running again into a refusal, which says how much
// room the restart needs. It returns other errors as they are.
func (cfg *Config) refuseOnFullDisk(ctx context.Context, step *ledger.Step, err error) error {
	if !host.IsFull(err) {
		return err
	}
	stored := &carrier{Config: *cfg, step: step}
	if step == nil { // there was no room to claim the step
		stored.step = ledger.Peek(ctx, cfg.System, cfg.Dir, cfg.Program.Argv)
	}
	if stored.step == nil || len(stored.step.Record.Runs) == 0 {
		return err
	}
	if refusal, ok := errors.AsType[*aside.RoomError](err); ok {
		err = refusal // it says all that the user needs
	} else { // the rollback of the files has not begun
		var from job.Epoch
		if epochs, _ := stored.step.Newest(); len(epochs) > 0 {
			from = epochs[0]
		}
		err = errors.Join(err, cmp.Or(journal.CheckRoom(ctx, stored.step.Record.Files, from), explainFailedWrite(err, cfg.Dir)))
	}
	err = ledger.Refusal{Err: fmt.Errorf("not restarted%s: %w", stored.resumeHint(), err)}
	if stored.step.Ledger.Job.ID == "" {
		cfg.Shell = nil // no batch script is to be ended
	} else if step == nil && cfg.Observe != nil { // the job's log may have no room for the message
		cfg.Observe(stored.step, &End{Err: err})
	}
	return err
}

// explainFailedWrite says what to do about a full disk. The records below dir need only the margin of a RoomError.
func explainFailedWrite(err error, dir string) error {
	if failed, ok := errors.AsType[*fs.PathError](err); ok && job.Within(failed.Path, []string{dir}) {
		return &aside.RoomError{Dir: dir}
	}
	return errors.New("make room on that disk, and restart the job")
}
