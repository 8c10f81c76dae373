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

// checkStart records the standard input that the program starts with. Unless it starts afresh, that must be the one
// of the last run, which stored no checkpoint. The journal knows the files that the program opens itself.
//
// Expected errors: Refusal; ctx's.
func (c *starter) checkStart(ctx context.Context, afresh bool) error {
	r := &c.step.Record
	var input *ledger.InputFile
	var st unix.Stat_t
	if unix.Fstat(int(c.Stdio[0].Fd()), &st) == nil && st.Nlink > 0 { // a here-document is part of the script
		input = c.streams.IdentifyInput(ctx)
	}
	compares := !afresh && !c.Afresh && c.OnConflict != job.ConflictKeep
	if was := r.StartInput; compares && was != nil && (input == nil || input.Size != was.Size || input.Sum != was.Sum) {
		return cmp.Or(context.Cause(ctx), error(ledger.Refusal{Err: fmt.Errorf(
			"the last run stored no checkpoint, and %w\nNot started again. Put the old file back, or repeat the command with --keep-changed",
			&job.ConflictError{Conflicts: []job.Conflict{otherInput(c.Stdio[0])}})}))
	}
	r.StartInput = input
	return nil
}

// Watcher is a Program that knows what has gone wrong while it ran: repeated work has read a changed file, or a callback
// has failed. A cluster reports that by itself.
type Watcher interface {
	ListFindings(ctx context.Context) []job.Note
}

// keepFindings adds those to the record. The record has to be saved afterwards.
func (c *carrier) keepFindings(ctx context.Context) {
	w, ok := c.program.(Watcher)
	if !ok {
		return
	}
	for _, n := range w.ListFindings(ctx) {
		if r := &c.step.Record; !slices.Contains(r.Findings, n) {
			r.Findings = append(r.Findings, n)
		}
	}
}
