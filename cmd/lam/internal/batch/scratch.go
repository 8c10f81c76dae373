package batch

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/scratchdir"
	"github.com/lampause/lampause/job"
)

// Scratcher is a Program that knows its node-local files.
type Scratcher interface {
	// UnsavedScratch estimates how many bytes of them have changed since the last checkpoint.
	UnsavedScratch(ctx context.Context) (int64, error)
	// CreatedScratch lists those that it has created or written, outside of Around.Temp.
	CreatedScratch(ctx context.Context) ([]string, error)
}

// Scratch is what a step's record says about the node-local directories of the job.
type Scratch struct {
	Scope  scratchdir.Scope  `json:"scope"`            // with the paths that the program knows
	Called map[string]string `json:"called,omitempty"` // Scope.Named of the run that gave the step its name
	Shared bool              `json:"shared,omitempty"` // the program has the script's TMPDIR
	Staged bool              `json:"staged,omitempty"` // the script exchanges files with it there

	// Results has the modification times of the files that the finished program left to the script.
	Results map[string]int64 `json:"results,omitempty"`
}

// scratchScope returns the scratch space of this run.
func (cfg *Config) scratchScope() scratchdir.Scope {
	dir, _ := filepath.Abs(cfg.Dir) // else nothing can be stored
	return scratchdir.Find(cfg.Program.Env, cfg.Program.Dir, append([]string{resolved(dir)}, cfg.Scope.Dirs...)...)
}

// planScratch decides, for a program that starts, whether it keeps the script's TMPDIR. A private one is faster,
// and is rolled back exactly, but nothing outside the program must depend on it.
func (c *carrier) planScratch() {
	s := &c.step.Record.Scratch
	if s.Scope = c.scratchScope(); c.rules.sandbox != nil { // its archive has these directories
		s.Scope.Named, s.Scope.PerJob = nil, nil
	}
	if s.Called == nil {
		s.Called = s.Scope.Named
	}
	temp, names := s.Scope.Named["TMPDIR"], 0
	s.Staged = c.worksInScratch()
	for _, dir := range s.Scope.Named {
		if dir == temp {
			names++
		}
		mentioned := slices.ContainsFunc(c.Program.Argv, func(word string) bool { return strings.Contains(word, dir) })
		s.Staged = s.Staged || mentioned || hasUserFiles(dir)
	}
	s.Staged = s.Staged && c.Script == nil
	s.Shared = temp != "" && (s.Staged || s.Scope.JobID != "" && names > 1 || c.Script == nil && slices.Contains(s.Scope.PerJob, temp))
}

func hasUserFiles(dir string) bool {
	entries, _ := os.ReadDir(dir) // else the script cannot use it either
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return !strings.HasPrefix(e.Name(), "lam-") })
}

func (c *carrier) worksInScratch() bool {
	return !c.Cluster && c.rules.sandbox == nil && job.Within(resolved(c.Program.Dir), c.scratchScope().PerJob)
}

// journalDir returns the directory that is covered as the program's own. A journal in scratch space would be lost
// with the node.
func (c *carrier) journalDir() string {
	if !c.worksInScratch() {
		return c.Program.Dir
	}
	dir, _ := filepath.Abs(c.Dir) // as in scratchScope
	return cmp.Or(scratchdir.SubmitDir(c.Program.Env), filepath.Dir(dir))
}

// warnOfLocalDir tells the user of a program on several nodes that its working directory stays behind.
func (c *carrier) warnOfLocalDir() {
	if job.Within(resolved(c.Program.Dir), c.scratchScope().PerJob) {
		c.Say("the working directory " + c.Program.Dir + " is on this node's own disk, and does not move with a program on several nodes: submit the script with lam sbatch")
	}
}

// movedScratch returns the directories of an earlier run whose variables have other values now.
func (cfg *Config) movedScratch(before map[string]string) (moved MovedDirs) {
	if len(before) == 0 {
		return nil
	}
	now := cfg.scratchScope().Named
	for _, name := range slices.SortedFunc(maps.Keys(before), func(a, b string) int { return cmp.Compare(before[a], before[b]) }) {
		if now[name] != "" && now[name] != before[name] && moved.path(before[name]) == before[name] {
			moved = append(moved, MovedDir{Old: before[name], New: now[name]})
		}
	}
	return moved
}

// firstCall returns the command and the output file of this call as an earlier run had them, if they differ only
// in the paths of the job's scratch directories.
func (cfg *Config) firstCall(l *Ledger, into string) (job.Program, string) {
	if len(cfg.Program.Argv) == 0 || len(cfg.scratchScope().Named) == 0 {
		return cfg.Program, into
	}
	steps, _ := os.ReadDir(l.dir) // Claim reports the error
	for _, e := range steps {
		var r Record
		if !e.IsDir() || !strings.HasPrefix(e.Name(), fileName(cmp.Or(cfg.Name, filepath.Base(cfg.Program.Argv[0])))) || readJSON(filepath.Join(l.dir, e.Name(), recordName), &r) != nil {
			continue
		}
		var pairs []string
		for _, d := range cfg.movedScratch(r.Scratch.Called) {
			pairs = append(pairs, d.New, d.Old)
		}
		if len(pairs) == 0 {
			continue
		}
		back := strings.NewReplacer(pairs...).Replace
		same := func(now, then string) bool { return back(now) == then }
		if same(cfg.Program.Dir, r.Program.Dir) && slices.EqualFunc(cfg.Program.Argv, r.Program.Argv, same) {
			return r.Program, back(into)
		}
	}
	return cfg.Program, into
}

// recordResults notes what a program that has ended leaves to the script in the job's scratch directories.
func (c *carrier) recordResults(ctx context.Context) {
	const most = 256 // they are lost together
	s := &c.step.Record.Scratch
	p, ok := c.program.(Scratcher)
	if !ok || !s.Staged {
		return
	}
	paths, err := p.CreatedScratch(ctx)
	if err != nil {
		c.Say("the program's scratch files are not recorded: " + err.Error())
	}
	s.Results = map[string]int64{}
	for _, path := range paths {
		st, err := os.Lstat(c.moved.path(path))
		if err == nil && st.Mode().IsRegular() && len(s.Results) < most && s.Scope.Assigned(path) && !aside.Disposable(path) {
			s.Results[path] = st.ModTime().UnixNano()
		}
	}
}

// checkResults refuses to skip a finished program whose results stayed in the scratch space of an earlier run.
func (c *carrier) checkResults() error {
	s := &c.step.Record.Scratch
	moved := c.movedScratch(s.Scope.Named)
	for _, path := range slices.Sorted(maps.Keys(s.Results)) {
		if st, err := os.Lstat(moved.path(path)); err != nil || st.ModTime().UnixNano() != s.Results[path] {
			return Refusal{fmt.Errorf("this command ended in an earlier run, and its result %s is no longer in the node's scratch space\n"+
				"Submit the script with lam sbatch, which takes that space along", path)}
		}
	}
	return nil
}
