package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/engine/undo"
	"github.com/lampause/lampause/internal/startfiles"
	"github.com/lampause/lampause/internal/state/helper"
	"github.com/lampause/lampause/job"
)

// InputFile identifies the contents of a regular file at standard input. The script opens it in every run,
// so it is no part of an image.
type InputFile struct {
	Size    int64  `json:"size_bytes"`
	Written int64  `json:"written_ns"`
	Sum     uint64 `json:"sum"`
}

// largestSummed bounds the standard input that is read in full. Of a larger one, samples and the time count.
const largestSummed = 1 << 30

func sumInput(ctx context.Context, f *os.File, size int64) (uint64, error) {
	if size > largestSummed {
		return image.SumFile(int(f.Fd()), size, false)
	}
	return new(image.InputSum).Continue(ctx, f, size)
}

// identifyInput describes the standard input; nil unless it is a regular file that can be read.
func (t *streams) identifyInput(ctx context.Context) *InputFile {
	t.inputFile = identifyFile(ctx, t.own[0], t.inputFile)
	return t.inputFile
}

// identifyFile is identifyInput for any file. last, which may be nil, is its previous result.
func identifyFile(ctx context.Context, f *os.File, last *InputFile) *InputFile {
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() {
		return nil
	}
	now := &InputFile{Size: st.Size(), Written: st.ModTime().UnixNano()}
	if last != nil && last.Size == now.Size && last.Written == now.Written {
		return last
	}
	if now.Sum, err = sumInput(ctx, f, now.Size); err != nil {
		return nil
	}
	return now
}

// inputChanged reports whether f does not begin with what the file at standard input held at the mark.
func (m *Mark) inputChanged(ctx context.Context, f *os.File) bool {
	was := m.InputFile
	if was == nil {
		return false
	}
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() || st.Size() < was.Size {
		return true
	}
	sum, err := sumInput(ctx, f, was.Size)
	return err != nil || sum != was.Sum || was.Size > largestSummed && st.Size() == was.Size && st.ModTime().UnixNano() != was.Written
}

// inputConsumed reports whether the program had read all of the file at standard input. It then gets nothing of a
// changed one, such as a here-document that holds the number of the job.
func (m *Mark) inputConsumed() bool { return m.InputFile != nil && m.At >= m.InputFile.Size }

// seekInput moves f to where the program goes on reading.
func (m *Mark) seekInput(ctx context.Context, f *os.File) error {
	at, whence := m.At, io.SeekStart
	if m.inputConsumed() && m.inputChanged(ctx, f) {
		at, whence = 0, io.SeekEnd
	}
	_, err := f.Seek(at, whence)
	return err
}

// inputConflicts lists the changed inputs that keep the program from resuming at epoch e. Of a job on several
// nodes this one sees only the job's directories; its pods check the rest.
//
// Expected errors: image.ErrMismatch, when another node may do; *helper.MissingError; others, which the restart meets again.
func (c *carrier) inputConflicts(ctx context.Context, e job.Epoch) (found []job.Conflict, err error) {
	r := &c.step.Record
	if m := r.Marks[e]; c.OnConflict != job.ConflictKeep && !m.inputConsumed() && m.inputChanged(ctx, c.Stdio[0]) {
		found = append(found, c.otherInput())
	}
	if m := r.Marks[e]; c.OnConflict != job.ConflictKeep {
		found = append(found, m.inheritedConflicts(ctx, c.Inherited)...)
	}
	img, err := c.images.Summary(e, 0)
	if err != nil {
		return found, err
	}
	inputs := undo.Inputs{Files: r.Files, Epoch: e, Policy: job.FilesUndo, OnConflict: c.OnConflict, OldPrograms: c.OldPrograms}
	more, err := inputs.Conflicts(ctx, c.moved.apply(img.Manifest()))
	if (c.Cluster || r.Cluster) && !errors.As(err, new(*helper.MissingError)) {
		more, err = slices.DeleteFunc(more, func(f job.Conflict) bool { return !job.Within(f.Path, r.Files.Dirs) }), nil
	}
	return append(found, more...), errors.Join(err, img.Close())
}

func (c *carrier) otherInput() job.Conflict {
	path, _ := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", c.Stdio[0].Fd())) // for the message only
	return job.Conflict{Path: cmp.Or(path, "/dev/stdin"), What: "is not the standard input that the program was reading"}
}

// Refusal is a conflict whose text already says what the user can do.
type Refusal struct{ error }

// As finds the files behind a Refusal. It does not unwrap, so that it is not explained as a job.ErrConflict.
func (r Refusal) As(target any) bool { return errors.As(r.error, target) }

// ExitCode returns job.ExitConflict.
func (Refusal) ExitCode() int { return job.ExitConflict }

// checkStart records the code and inputs that the program starts with. Unless it starts afresh, they must be
// those of the last run, which stored no checkpoint and whose files have been rolled back.
//
// Expected errors: Refusal; ctx's.
func (c *carrier) checkStart(ctx context.Context, afresh bool) error {
	r := &c.step.Record
	files := startfiles.Identify(ctx, c.Program)
	var input *InputFile
	var st unix.Stat_t
	if unix.Fstat(int(c.Stdio[0].Fd()), &st) == nil && st.Nlink > 0 { // a here-document is part of the script
		input = c.streams.identifyInput(ctx)
	}
	compares := !afresh && !c.Afresh && c.OnConflict != job.ConflictKeep
	if compares {
		before := slices.DeleteFunc(slices.Clone(r.StartFiles), func(old job.StartFile) bool { // a named step may have other arguments now
			return c.Name != "" && !slices.ContainsFunc(files, func(f job.StartFile) bool { return f.Path == old.Path })
		})
		covered, _ := Cover(c.Program.Dir, c.Scope.Dirs...)
		changed, notes := startfiles.Compare(ctx, before, covered.Dirs, c.Scope.Exempt)
		if was := r.StartInput; was != nil && (input == nil || input.Size != was.Size || input.Sum != was.Sum) {
			changed = append(changed, c.otherInput())
		}
		if len(changed)+len(notes) > 0 && ctx.Err() != nil { // they were not read to their end
			return context.Cause(ctx)
		}
		if len(changed) > 0 {
			return Refusal{fmt.Errorf("the last run stored no checkpoint, and %w\nNot started again. Put the old files back, or repeat the command with --keep-changed",
				&job.ConflictError{Conflicts: changed})}
		}
		c.report(notes)
	}
	if compares && r.StartDir != nil {
		covered, _ := Cover(c.Program.Dir)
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
