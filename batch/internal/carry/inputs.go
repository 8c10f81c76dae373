package carry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/workspace"
	"github.com/lampause/lampause/engine/startfiles"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/helper"
)

// inputConflicts lists the changed inputs that keep the program from resuming at the epoch. Of a job on several
// nodes this one sees only the job's directories; its pods check the rest.
//
// Expected errors: image.ErrMismatch, when another node may do; *helper.MissingError; others, which the restart meets again.
func (c *resumer) inputConflicts(ctx context.Context) (found []job.Conflict, err error) {
	r := &c.step.Record
	if err := checkPIDs(r.PIDs, procfs.PIDMax()); err != nil && !r.Cluster {
		return nil, err
	}
	if m := r.Marks[c.epoch]; c.OnConflict != job.ConflictKeep && !m.InputConsumed() && streams.InputChanged(ctx, &m, c.Stdio[0]) {
		found = append(found, otherInput(c.Stdio[0]))
	}
	if m := r.Marks[c.epoch]; c.OnConflict != job.ConflictKeep {
		found = append(found, streams.InheritedConflicts(ctx, &m, c.Inherited)...)
	}
	img, err := c.images.Summary(c.epoch, 0)
	if err != nil {
		return found, err
	}
	inputs := undo.Inputs{Files: r.Files, Epoch: c.epoch, Policy: r.FilePolicy(), OnConflict: c.OnConflict, OldPrograms: c.OldPrograms}
	more, err := inputs.Conflicts(ctx, c.space.Moved.Apply(img.Manifest()))
	if (c.Cluster || r.Cluster) && !errors.As(err, new(*helper.MissingError)) {
		more, err = slices.DeleteFunc(more, func(f job.Conflict) bool { return !job.Within(f.Path, r.Files.Dirs) }), nil
	}
	return append(found, more...), errors.Join(err, img.Close())
}

func otherInput(stdin *os.File) job.Conflict {
	path, _ := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", stdin.Fd())) // for the message only
	return job.Conflict{Path: cmp.Or(path, "/dev/stdin"), What: "is not the standard input that the program was reading"}
}

// checkStart records the code and inputs that the program starts with. Unless it starts afresh, they must be
// those of the last run, which stored no checkpoint and whose files have been rolled back.
//
// Expected errors: Refusal; ctx's.
func (c *starter) checkStart(ctx context.Context, afresh bool) error {
	r := &c.step.Record
	files := startfiles.Identify(ctx, c.Program)
	var input *ledger.InputFile
	var st unix.Stat_t
	if unix.Fstat(int(c.Stdio[0].Fd()), &st) == nil && st.Nlink > 0 { // a here-document is part of the script
		input = c.streams.IdentifyInput(ctx)
	}
	compares := !afresh && !c.Afresh && c.OnConflict != job.ConflictKeep
	if compares {
		before := slices.DeleteFunc(slices.Clone(r.StartFiles), func(old job.StartFile) bool { // a named step may have other arguments now
			return c.Name != "" && !slices.ContainsFunc(files, func(f job.StartFile) bool { return f.Path == old.Path })
		})
		covered, _ := workspace.Cover(c.Program.Dir, c.Scope.Dirs...)
		changed, notes := startfiles.Compare(ctx, before, covered.Dirs, c.Scope.Exempt)
		if was := r.StartInput; was != nil && (input == nil || input.Size != was.Size || input.Sum != was.Sum) {
			changed = append(changed, otherInput(c.Stdio[0]))
		}
		if len(changed)+len(notes) > 0 && ctx.Err() != nil { // they were not read to their end
			return context.Cause(ctx)
		}
		if len(changed) > 0 {
			return ledger.Refusal{Err: fmt.Errorf("the last run stored no checkpoint, and %w\nNot started again. Put the old files back, or repeat the command with --keep-changed",
				&job.ConflictError{Conflicts: changed})}
		}
		c.report(notes)
	}
	if compares && r.StartDir != nil {
		covered, _ := workspace.Cover(c.Program.Dir)
		r.StartDir.Changed = startfiles.Changed(ctx, r.StartDir, covered.Dirs, c.Scope.Exempt)
	} else {
		r.StartDir = startfiles.Survey(ctx, c.Program, files)
	}
	r.StartFiles, r.StartInput = files, input
	return nil
}

// Watcher is a Program that knows which changed files of Around.StartDir it has read. A cluster reports that by itself.
type Watcher interface {
	ChangedReads(ctx context.Context) []job.Note
}

// keepReads adds those reads to the findings. The record has to be saved afterwards.
func (c *carrier) keepReads(ctx context.Context) {
	w, ok := c.program.(Watcher)
	if !ok {
		return
	}
	for _, n := range w.ChangedReads(ctx) {
		if r := &c.step.Record; !slices.Contains(r.Findings, n) {
			r.Findings = append(r.Findings, n)
		}
	}
}
