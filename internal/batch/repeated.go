package batch

import (
	"bufio"
	"io"
	"os"
	"strings"

	"github.com/lampause/lampause/job"
)

// doubled returns a note for each file that may have lines twice when a program resumes from m: others
// write to it, too, so it cannot be truncated.
func (t *streams) doubled(m *Mark) (notes []job.Note) {
	for _, f := range t.files {
		was, known := m.Outputs[f.path]
		at, err := f.end()
		if f.number == 0 || err != nil || !known || m.Last || at <= was || onlyMessages(f.path, was, at) {
			continue
		}
		kind := job.NoteOutput
		if f.owner == ofScript && f.number == 2 { // the script and the batch system write their messages there
			kind = job.NoteInfo
		}
		notes = append(notes, job.Note{Kind: kind, Text: "what the program wrote to " + f.path + " after its checkpoint may be there twice (give it a file of its own, with >)"})
	}
	return notes
}

// onlyMessages reports whether a part of a file has nothing but messages of lam and Slurm.
func onlyMessages(path string, from, to int64) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // only read
	lines := bufio.NewScanner(io.NewSectionReader(f, from, to-from))
	for lines.Scan() {
		if name, _, _ := strings.Cut(lines.Text(), ": "); name != "lam" && name != "srun" && !strings.HasPrefix(name, "slurmstepd") {
			return false
		}
	}
	return lines.Err() == nil
}
