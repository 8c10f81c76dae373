package undo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/kernel/tasktime"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/process/identity"
)

// Identities has the processes of one pod see what they saw before any restore: the device numbers, inode numbers and
// ctimes of their files, and their own CPU times and start times. Its methods are called one at a time.
type Identities struct {
	Files journal.Config
	Shown handlers.Tables // in force
}

// Table is the Identities of a pause.Config.
func (s *Identities) Table() (*fileid.Table, error) { return s.Shown.Files, nil }

// Times is that of a pause.Config.
func (s *Identities) Times() (tasktime.Table, error) { return s.Shown.Times, nil }

// Return describes the restore that precedes Identities.Restore.
type Return struct {
	Record  *fileid.Record // of the epoch; nil if it had no process
	Times   tasktime.Table // likewise; nil in older images
	Epoch   job.Epoch      // as the journal numbers it; 0: it has no journal
	Rebuilt bool           // the processes are new
}

// Restore comes when files and processes are back at an epoch, and before those run. If a file of the job has changed its
// identity or ctime, or a task was made anew, the calls that show it are intercepted from then on. Where that is
// impossible, notes say what has changed.
//
// Expected errors: those of the file systems and of Driver.StopWrites; the processes must not run.
func (s *Identities) Restore(ctx context.Context, pod Frozen, to Return) (_ []job.Note, err error) {
	if to.Record == nil || len(pod.Processes) == 0 {
		return nil, nil
	}
	restored := identity.Restored{Init: pod.Init, Record: to.Record, Rebuilt: to.Rebuilt}
	if to.Epoch > 0 {
		if restored.Played, err = journal.ListRewrites(s.Files, to.Epoch); err != nil {
			return nil, err
		}
	}
	found, err := restored.Compare()
	if err != nil {
		return nil, err
	}
	next, proc := s.Shown, tasktime.Proc(procfs.Root(pod.Init)+"/proc")
	var unshown []job.Note
	if found.Needed || s.Shown.Files != nil {
		next.Files, unshown = found.Table, noteRenumbered(found.Renumbered)
	}
	renewed := to.Times.AfterRestart(proc)
	if !to.Rebuilt {
		renewed = to.Times.AfterRollback(proc, s.Shown.Times)
	}
	if len(renewed) > 0 {
		next.Times = renewed
		unshown = append(unshown, job.Notef(job.NoteState, "the program's CPU times and start times have begun anew, as its calls cannot be intercepted here: "+
			"check what it derives from them; lam doctor tells more"))
	} else if next.Files == nil {
		return nil, nil
	}
	if shown, err := s.show(ctx, pod, next); shown || err != nil {
		return nil, err
	}
	return unshown, nil
}

// show puts tables in force. It returns false if the processes cannot get the filter for that.
func (s *Identities) show(ctx context.Context, pod Frozen, t handlers.Tables) (bool, error) {
	outdated, filters, err := pod.Handlers.Show(ctx, t)
	if errors.Is(err, witness.ErrNone) {
		return false, nil
	}
	if err == nil && outdated {
		var done bool
		if done, err = refilter(ctx, pod, filters); !done && err == nil {
			_, _, err = pod.Handlers.Show(ctx, s.Shown)
			return false, err
		}
	}
	if err != nil {
		return false, fmt.Errorf("restore the identities of files, and the times of processes: %w", err)
	}
	s.Shown = t
	return true, nil
}

// noteRenumbered reports files whose old identities cannot be shown.
func noteRenumbered(names []string) []job.Note {
	const most = 3
	if names = slices.Compact(slices.Sorted(slices.Values(names))); len(names) == 0 {
		return nil
	}
	if len(names) > most {
		names = append(names[:most], fmt.Sprintf("%d more", len(names)-most))
	}
	return []job.Note{job.Notef(job.NoteFile, "the program may mix up files that have new inode numbers (%s): its stat calls cannot be intercepted here; lam doctor tells more",
		strings.Join(names, ", "))}
}
