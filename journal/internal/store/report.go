package store

import (
	"slices"
	"sync"

	"github.com/lampause/lampause/job"
)

// Report has the lines about a volume that the user has yet to hear. It is safe for concurrent use.
type Report struct {
	v *Volume

	mu     sync.Mutex // guards below
	losses []string   // since the last epoch
	advice []string   // those of losses that name no file
}

// Tell keeps a line for the user until the next epoch. A full disk may cause many.
func (r *Report) Tell(text string) {
	const most = 1000
	r.v.Losses.RecordLoss(r.v.Losses.currentEpoch(), text)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch n := len(r.losses); {
	case n < most:
		r.losses = append(r.losses, text)
	case n == most:
		r.losses = append(r.losses, r.v.Place.Path+": there is more that could not be kept")
	}
}

// Advise is Tell for a risk that has not made any file differ, as far as is known.
func (r *Report) Advise(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Contains(r.losses, text) {
		r.losses = append(r.losses, text)
	}
	if !slices.Contains(r.advice, text) {
		r.advice = append(r.advice, text)
	}
}

// Take returns what could not be kept since the last call.
func (r *Report) Take() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.losses
	r.losses = nil
	return l
}

// TakeNotes is Take with the kind of each line.
func (r *Report) TakeNotes() []job.Note {
	notes := job.Notes(job.NoteFile, r.Take()...)
	for i, n := range notes {
		if slices.Contains(r.advice, n.Text) {
			notes[i].Kind = job.NoteInfo
		}
	}
	return notes
}
