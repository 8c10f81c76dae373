package replay

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// A script such as `[ -e OUT ] || lam srun ...` would take the files of an interrupted program for its results, and
// never call it again. So between runs, the files that it tests for are withheld until it has made that call.

// WithheldDir holds such files, in the directory where they were.
const WithheldDir = ".lampause.unfinished"

func (f *file) withheldPath() string {
	dir, name := filepath.Split(string(f.Path))
	return filepath.Join(dir, WithheldDir, name)
}

// noteTested records which of the files that the script tests for exist when a step begins.
func (h *History) noteTested(s *step) {
	if len(h.call.Guards) == 0 {
		return
	}
	present := map[uint64]bool{}
	complete := h.walk(func(path string) {
		if !h.call.Guards.Match(path) {
			return
		}
		if now, _ := examine(path); !h.isOpen(path) || now.Size > 0 { // else the call's redirection has just made it
			present[hashOf(path)] = true
		}
	})
	if complete {
		s.Present, s.Listed = present, true
	}
}

// tested returns the files that the step has created, and that the script tests for.
func (h *History) tested() (all []*file) {
	s := h.rec.Steps[h.call.Step]
	if s == nil || !s.Listed {
		return nil
	}
	for _, f := range h.sorted() {
		path := string(f.Path)
		redirected := slices.Contains(h.call.Redirected, path) && !h.outputs[path]
		if (f.Step == h.call.Step || redirected) && f.latest().regular() && !s.Present[hashOf(path)] && h.call.Guards.Match(path) && h.searches(path) {
			all = append(all, f)
		}
	}
	return all
}

// MaySkip reports whether the script's next run may not call the step again if this one is killed now.
func (h *History) MaySkip() bool { return len(h.tested()) > 0 }

// Withhold follows Suspend if the job gets another run.
//
// Expected errors: those of the file system.
func (h *History) Withhold(context.Context) error {
	var names []string
	all := h.tested()
	for _, f := range all {
		if f.Withheld = (f.Pin != nil || f.latest().Size == 0) && h.is(h.call.Step, stored); f.Withheld {
			f.Rewound, names = true, append(names, string(f.Path))
		}
	}
	if len(names) == 0 {
		return nil
	}
	if err := h.Save(); err != nil { // the run may be killed at any moment
		return err
	}
	for _, f := range all {
		if to := f.withheldPath(); f.Withheld && (os.MkdirAll(filepath.Dir(to), 0o700) != nil || renameNew(string(f.Path), to) != nil) {
			f.Withheld, f.Rewound = false, false // the notice remains
		}
	}
	h.Notes = append(h.Notes, fmt.Sprintf("the script tests for files of the unfinished program, so they are in %s until it resumes: %s",
		WithheldDir, listOf(names)))
	return nil
}

// giveBack undoes Withhold. If the script has made a new file, the pin still has the old one.
func (f *file) giveBack() {
	if !f.Withheld {
		return
	}
	from, v := f.withheldPath(), f.latest()
	if old, _ := examine(from); renameNew(from, string(f.Path)) != nil && old.same(v.state) {
		if pin, _ := f.pinned(v); pin.same(old) || old.Size == 0 {
			os.Remove(from)
		}
	}
	os.Remove(filepath.Dir(from)) // after the last file
	now, _ := examine(string(f.Path))
	f.Withheld, f.Rewound = false, !now.same(v.state)
}

// renameNew renames a file unless the new name exists. Network file systems lack RENAME_NOREPLACE.
func renameNew(from, to string) error {
	if err := os.Link(from, to); err != nil {
		return err
	}
	return os.Remove(from)
}
