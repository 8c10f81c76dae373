package streams

import (
	"bufio"
	"io"
	"os"
	"regexp"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/job"
)

// duplicates returns a note for each file that may have lines twice when a program resumes from m: others
// write to it, too, so it cannot be truncated. exact is as in Around.
func (t *Streams) duplicates(m *ledger.Mark, exact bool) (notes []job.Note) {
	if m.Repeats {
		notes = job.Notes(job.NoteOutput, "lines of the output may be there twice: the checkpoint was taken before the program had caught up with its output from before a recovery")
	}
	if m.RepeatsStderr {
		notes = append(notes, job.Notef(job.NoteOutput, "lines of standard error from before a recovery may be printed again: the program had not repeated all of them by the checkpoint"))
	}
	for _, f := range t.files {
		was, known := m.Outputs[f.path]
		at, err := f.end()
		if f.number == 0 || err != nil || !known || exact || at <= was || onlyMessages(f.path, was, at) {
			continue
		}
		notes = append(notes, job.Notef(job.NoteOutput, "what the program wrote to %s in an earlier run may be there twice (give it a file of its own, with >)", f.path))
	}
	return notes
}

// messagePrefix begins the messages of lam.
const messagePrefix = "lam: "

// onlyOwnMessages reports whether a part of a file has nothing but messages of lam.
func onlyOwnMessages(path string, from, to int64) bool {
	return from >= to || onlyCopy(path, from, to, os.DevNull, ownMessage)
}

// The beginnings of lam's messages, and of those of lam or Slurm.
var (
	ownMessage = regexp.MustCompile(messagePrefix)
	anyMessage = regexp.MustCompile(messagePrefix + "|" + slurm.Notice)
)

// onlyMessages reports whether a part of a file has nothing but messages of lam and Slurm.
func onlyMessages(path string, from, to int64) bool { return onlyKnown(path, from, to, nil) }

// onlyKnown is like onlyMessages, but also accepts the known lines.
func onlyKnown(path string, from, to int64, known map[string]bool) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // only read
	lines := bufio.NewScanner(io.NewSectionReader(f, from, to-from))
	for lines.Scan() {
		if at := anyMessage.FindStringIndex(lines.Text()); (at == nil || at[0] > 0) && !known[lines.Text()] {
			return false
		}
	}
	return lines.Err() == nil
}
