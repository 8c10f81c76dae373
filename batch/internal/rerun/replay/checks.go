package replay

import (
	"os"
	"slices"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

// checkDoubts reports the files whose right state is unknown, unless the user has chosen one.
func (h *History) checkDoubts() {
	for _, f := range h.sorted() {
		path := string(f.Path)
		switch {
		case f.Doubt == "":
		case h.call.OnConflict == job.ConflictKeep:
			if now, err := examine(path); err == nil {
				h.add(change{path: path, now: now, file: f}, byOthers).Doubt = ""
			}
		case h.exempt(path), h.call.OnConflict == job.ConflictSetAside && f.Exact:
			f.Doubt = ""
		default:
			h.refuse(f, f.Doubt)
		}
	}
}

// checkUntouched is for a new step that the script has reached without calling the last finished one. Repeated
// lines cannot be told from new ones then, so neither may have touched a program's files.
func (h *History) checkUntouched() {
	for _, f := range h.sorted() {
		path, v := string(f.Path), f.latest()
		now, err := examine(path)
		switch {
		case v.Step == "" || h.isOpen(path):
		case err != nil:
			h.conflict(path, "may have been changed by lines that have run before: "+err.Error())
		case changedAt(path, now) >= h.rec.Start && !v.matches(path, now):
			h.conflict(path, "was changed or removed, by lines that may have run before")
		}
	}
}

// checkCopies reports results that the repeated lines have copied or moved to a new name. The script has then taken
// another path than before.
func (h *History) checkCopies() {
	bySize := map[int64][]*file{}
	for _, f := range h.sorted() {
		for _, v := range f.Versions {
			if v.By == byProgram && v.regular() && v.Size > 0 {
				bySize[v.Size] = append(bySize[v.Size], f)
			}
		}
	}
	for path, now := range h.search(h.rec.Start) {
		if !now.regular() || now.changed < h.rec.Start || h.isOpen(path) || len(bySize[now.Size]) == 0 {
			continue
		}
		sum := ""
		if now.Size <= suspendBudget && !h.call.Crowded(path) && !h.rec.Foreign[hashOf(path)] {
			sum = sumOf(path, now.Size)
		}
		for _, f := range bySize[now.Size] {
			if s, err := examine(string(f.Path)); err == nil && f.Pin != nil && s.same(now) && !h.rec.Foreign[hashOf(path)] {
				// The script has renamed it, and it has its old name again.
				_, _ = h.call.Apply(aside.Change{Path: path, Removes: true, Writer: aside.Job, Do: func() error { return os.Remove(path) }})
			} else if sum != "" && slices.ContainsFunc(f.Versions, func(v version) bool { return v.By == byProgram && v.Sum == sum }) {
				h.conflict(path, "is a copy of "+string(f.Path)+" that the script had not made in the earlier run")
			}
		}
	}
}

// checkAmbiguous reports signs that the script has skipped a finished step, so that this call is really a later one
// with the same command: the input of that one, or a marker file.
func (h *History) checkAmbiguous(s *step) {
	var later []*step
	for _, t := range h.rec.Steps {
		if t.Command == s.Command && t.Begin > s.End {
			later = append(later, t)
		}
	}
	if len(later) == 0 {
		return
	}
	const advice = "; if the script skips finished calls of the same command, give each its own --lam-name"
	for _, f := range h.sorted() {
		path, first := string(f.Path), &f.Versions[0]
		now, err := examine(path)
		if err != nil || !now.regular() || f.Output || f.writtenBy(byOthers) {
			continue
		}
		if len(f.Versions) == 1 && first.By == byScript && first.Event == s.End+1 && now.Size == 0 {
			h.conflict(path, "looks like a marker file"+advice)
		}
		v := f.at(s.Begin)
		if v != nil && v.Event == s.Begin && v.Sum != "" && now.Modified >= h.rec.Start && !v.matches(path, now) &&
			slices.ContainsFunc(later, func(t *step) bool { return f.at(t.Begin).matches(path, now) }) {
			h.conflict(path, "is the input of a later step"+advice)
		}
	}
}

// Intact reports whether the files of the step's program are known, and all as it left them.
func (h *History) Intact() bool {
	known := false
	for path, f := range h.files {
		if f.Step != h.call.Step {
			continue
		}
		if now, err := examine(path); err != nil || f.latest().By == byOthers || !now.same(f.latest().state) && !h.isOpen(path) {
			return false
		}
		known = true
	}
	return known && len(h.files) < maxFiles
}
