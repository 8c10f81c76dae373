package workspace

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
)

// ScratchScope returns the scratch space of this run.
func (w *Space) ScratchScope() scratchdir.Scope {
	dir, _ := filepath.Abs(w.Dir) // else nothing can be stored
	return scratchdir.Find(w.Program.Env, w.Program.Dir, append([]string{host.Resolved(dir)}, w.Scope.Dirs...)...)
}

// planScratch records the scratch space of a program that starts, and whether the script exchanges files with it there.
func (w *Space) planScratch() {
	s := &w.Step.Record.Scratch
	if s.Scope = w.ScratchScope(); w.Sandbox != nil { // its archive has these directories
		s.Scope.Named, s.Scope.PerJob, s.Scope.Temp = nil, nil, ""
	}
	if s.Called == nil {
		s.Called = s.Scope.Named
	}
	s.Staged = w.WorksInScratch()
	for _, dir := range s.Scope.Named {
		mentioned := slices.ContainsFunc(w.Program.Argv, func(word string) bool { return strings.Contains(word, dir) })
		s.Staged = s.Staged || mentioned || hasUserFiles(dir)
	}
	s.Staged = s.Staged && !w.Script
	if s.Staged && s.Scope.JobID != "" { // each run of the script stages the files again
		s.Scope.Lasting = false
	}
}

func hasUserFiles(dir string) bool {
	entries, _ := os.ReadDir(dir) // else the script cannot use it either
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return !strings.HasPrefix(e.Name(), "lam-") })
}

// WorksInScratch reports whether the working directory is on the node's own disk.
func (w *Space) WorksInScratch() bool {
	return !w.Cluster && w.Sandbox == nil && job.Within(host.Resolved(w.Program.Dir), w.ScratchScope().PerJob)
}

// JournalDir returns the directory that is covered as the program's own. A journal in scratch space would be lost
// with the node.
func (w *Space) JournalDir() string {
	if !w.WorksInScratch() {
		return w.Program.Dir
	}
	dir, _ := filepath.Abs(w.Dir) // as in scratchScope
	return cmp.Or(scratchdir.SubmitDir(w.Program.Env), filepath.Dir(dir))
}

// WarnOfLocalDir tells the user of a program on several nodes that its working directory stays behind.
func (w *Space) WarnOfLocalDir() {
	if job.Within(host.Resolved(w.Program.Dir), w.ScratchScope().PerJob) {
		w.Say("the working directory " + w.Program.Dir + " is on this node's own disk, and does not move with a program on several nodes: submit the script with lam sbatch")
	}
}

// MovedScratch returns the directories of an earlier run whose variables have other values now.
func (w *Space) MovedScratch(before map[string]string) (moved MovedDirs) {
	if len(before) == 0 {
		return nil
	}
	now := w.ScratchScope().Named
	for _, name := range slices.SortedFunc(maps.Keys(before), func(a, b string) int { return cmp.Compare(before[a], before[b]) }) {
		if now[name] != "" && now[name] != before[name] && moved.Path(before[name]) == before[name] {
			moved = append(moved, MovedDir{Old: before[name], New: now[name]})
		}
	}
	return moved
}

// FirstCall returns the command and the output file of this call as an earlier run had them, if they differ only
// in the paths of the job's scratch directories.
func (w *Space) FirstCall(l *ledger.Ledger, name, into string) (job.Program, string) {
	if len(w.Program.Argv) == 0 || len(w.ScratchScope().Named) == 0 {
		return *w.Program, into
	}
	steps, _ := os.ReadDir(l.Dir) // Claim reports the error
	for _, e := range steps {
		var r ledger.Record
		if !e.IsDir() || !strings.HasPrefix(e.Name(), system.FileName(cmp.Or(name, filepath.Base(w.Program.Argv[0])))) || ledger.ReadJSON(filepath.Join(l.Dir, e.Name(), ledger.RecordName), &r) != nil {
			continue
		}
		var pairs []string
		for _, d := range w.MovedScratch(r.Scratch.Called) {
			pairs = append(pairs, d.New, d.Old)
		}
		if len(pairs) == 0 {
			continue
		}
		back := strings.NewReplacer(pairs...).Replace
		same := func(now, then string) bool { return back(now) == then }
		if same(w.Program.Dir, r.Program.Dir) && slices.EqualFunc(w.Program.Argv, r.Program.Argv, same) {
			return r.Program, back(into)
		}
	}
	return *w.Program, into
}

// RecordResults notes what a program that has ended leaves to the script in the job's scratch directories.
func (w *Space) RecordResults(ctx context.Context, created func(context.Context) ([]string, error)) {
	const most = 256 // they are lost together
	s := &w.Step.Record.Scratch
	if !s.Staged {
		return
	}
	paths, err := created(ctx)
	if err != nil {
		w.Say("the program's scratch files are not recorded: " + err.Error())
	}
	s.Results = map[string]int64{}
	for _, path := range paths {
		st, err := os.Lstat(w.Moved.Path(path))
		if err == nil && st.Mode().IsRegular() && len(s.Results) < most && s.Scope.Assigned(path) && !aside.Disposable(path) {
			s.Results[path] = st.ModTime().UnixNano()
		}
	}
}

// CheckResults refuses to skip a finished program whose results stayed in the scratch space of an earlier run.
func (w *Space) CheckResults() error {
	s := &w.Step.Record.Scratch
	moved := w.MovedScratch(s.Scope.Named)
	for _, path := range slices.Sorted(maps.Keys(s.Results)) {
		if st, err := os.Lstat(moved.Path(path)); err != nil || st.ModTime().UnixNano() != s.Results[path] {
			return ledger.Refusal{Err: fmt.Errorf("this command ended in an earlier run, and its result %s is no longer in the node's scratch space\n"+
				"Submit the script with lam sbatch, which takes that space along", path)}
		}
	}
	return nil
}
