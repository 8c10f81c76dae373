package undo

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
)

// typed returns the notes of a rollback. A line without a kind counts as a file that was not restored.
func typed(a witness.Answer) []job.Note {
	notes, known := slices.Clip(a.Findings), job.Texts(a.Findings)
	for _, text := range a.Notes {
		if !slices.Contains(known, text) {
			notes = append(notes, job.Note{Kind: job.NoteFile, Text: text})
		}
	}
	return notes
}

// where names the directories for the user.
func (d *Driver) where() string {
	dirs := strings.Join(d.Files.Dirs, ", ")
	if d.Node == "" {
		return dirs
	}
	return fmt.Sprintf("%s on %s", dirs, d.Node)
}

// Unprotected warns that no journal is kept, and says why.
func (d *Driver) Unprotected(why error) string {
	return fmt.Sprintf("files in %s get only their length back, not their contents: %v", d.where(), why)
}

// withoutJournal decides what it means for the result that a rollback had no journal to play.
func (d *Driver) withoutJournal(to Target, why error) job.Note {
	kind := job.NoteFile
	switch lost := errors.Is(why, journal.ErrUnknownEpoch); {
	case to.Exact, !lost && !slices.ContainsFunc(d.Files.Dirs, d.mayChange):
		kind = job.NoteInfo
	case errors.Is(why, errFinal), errors.Is(why, errRuns): // the user runs a second copy; the files are the result of the first
	case lost && to.Optional && (d.begun == 0 || d.begun > to.Epoch):
		kind = job.NoteInfo
	case lost:
		kind = job.NoteDirectory
	}
	return job.Notef(kind, "files in %s: only lengths were put back: %v", d.where(), why)
}

// mayChange reports whether the job can have changed files in dir that the user cares about.
func (d *Driver) mayChange(dir string) bool {
	err := unix.Access(dir, unix.W_OK)
	barred := errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EROFS) || errors.Is(err, unix.EACCES)
	return !barred && !job.Exempt(dir, d.Files.Exempt)
}
