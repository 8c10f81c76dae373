package batchjobs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/host"
	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
)

// Survey is one look at the user's jobs.
type Survey struct {
	Slurm
	Jobs []*Job // by name; only named until Inspect

	index  Index
	known  map[string]bool // full names of all jobs
	arrays map[string]bool // and of the arrays that they belong to
}

// Find finds the jobs of the index, those beside them, and those in more directories of checkpoints.
func Find(getenv func(string) string, warn func(error), dirs ...string) *Survey {
	s := &Survey{Slurm: Slurm{Getenv: getenv}, index: IndexOf(getenv), known: map[string]bool{}, arrays: map[string]bool{}}
	var entries []entry
	for e, err := range s.index.entries {
		if err != nil {
			warn(err)
			continue
		}
		entries, dirs = append(entries, e), append(dirs, filepath.Dir(e.Ledger))
	}
	byDir, byName, resolved := map[string]*Job{}, map[string]*Job{}, map[string]string{}
	add := func(dir string) *Job {
		if byDir[dir] == nil {
			j := &Job{Job: filepath.Base(dir), ID: shortID(filepath.Base(dir)), Dir: dir}
			byDir[dir], byName[j.Job], s.Jobs = j, j, append(s.Jobs, j)
		}
		return byDir[dir]
	}
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(dirs))) {
		resolved[dir] = host.Resolved(dir)
		for _, path := range ledgersIn(resolved[dir]) {
			var calls ledger.Calls
			if j := add(path); ledger.ReadJSON(filepath.Join(path, ledger.CallsName), &calls) == nil { // Inspect reports it
				j.addHeir(calls.Heir)
			}
		}
	}
	for _, e := range entries {
		name := filepath.Base(e.Ledger)
		dir := filepath.Join(resolved[filepath.Dir(e.Ledger)], name)
		if moved := byName[name]; byDir[dir] == nil && moved != nil && slurmName.MatchString(name) {
			dir = moved.Dir
		}
		j := add(dir)
		j.entries = append(j.entries, e)
		j.addHeir(e.Job)
	}
	for _, j := range s.Jobs {
		slices.SortFunc(j.entries, func(a, b entry) int { return byNumber(a.Job, b.Job) })
		for _, name := range j.names() {
			s.known[name], s.arrays[arrayOf(name)] = true, true
		}
	}
	slices.SortStableFunc(s.Jobs, func(a, b *Job) int { return byNumber(a.Job, b.Job) })
	return s
}

// ledgersIn returns the user's own ledgers in a directory, which may be shared, and may hold anything else.
func ledgersIn(dir string) (paths []string) {
	all, _ := os.ReadDir(dir) // it goes with its last job
	for _, e := range all {
		var st unix.Stat_t
		path := filepath.Join(dir, e.Name())
		if e.IsDir() && unix.Stat(filepath.Join(path, ledger.CallsName), &st) == nil && int(st.Uid) == os.Geteuid() {
			paths = append(paths, path)
		}
	}
	return paths
}

// arrayOf returns the full name of the array of a task; "" for other jobs.
func arrayOf(name string) string {
	if !strings.Contains(shortID(name), "_") {
		return ""
	}
	return name[:strings.LastIndexByte(name, '_')]
}

var digits = regexp.MustCompile(`\d+`)

// byNumber orders names by the values of the numbers in them.
func byNumber(a, b string) int {
	pad := func(n string) string { return fmt.Sprintf("%020s", n) }
	return strings.Compare(digits.ReplaceAllStringFunc(a, pad), digits.ReplaceAllStringFunc(b, pad))
}

// Named returns the job that an id or a full name stands for, or the tasks of that array. It has an error, too,
// if they are several jobs.
func (s *Survey) Named(word string) (jobs []*Job, _ error) {
	meant, twice := map[string]bool{}, false
	var places []string
	for _, j := range s.Jobs {
		for _, name := range j.names() {
			if !answersTo(name, word) {
				name = arrayOf(name)
			}
			if answersTo(name, word) {
				twice = twice || len(jobs) > 0 && jobs[len(jobs)-1].Job == j.Job
				jobs, meant[name], places = append(jobs, j), true, append(places, name+" in "+filepath.Dir(j.Dir))
				break
			}
		}
	}
	if len(meant) > 1 || twice {
		return jobs, fmt.Errorf("%s may be %s: give the full name, or --lam-dir", word, strings.Join(slices.Compact(places), " or "))
	}
	return jobs, nil
}

func answersTo(name, word string) bool {
	id := shortID(name)
	number, _, _ := strings.Cut(id, ".") // PBS adds its server
	return name != "" && (word == name || word == id || word == number && strings.HasPrefix(name, "job-") && !strings.Contains(id, ".old-"))
}

// Waiting returns the task of an array that Slurm knows and that has not run yet, or nil.
func (s *Survey) Waiting(ctx context.Context, word string) *Job {
	array := arrayOf(word)
	for _, j := range s.Jobs {
		if !answersTo(j.Job, array) {
			continue
		}
		task := word[len(array):]
		if q := s.queueOf(ctx, j.Job); q != nil && q.states[j.ID+task] != "" {
			return &Job{Job: j.Job + task, ID: j.ID + task, Dir: j.Dir + task, Name: j.last().Name}
		}
	}
	return nil
}

// Inspect fills jobs in. It leaves out arrays whose tasks are all listed, and forgets jobs that ended long ago
// and left nothing.
func (s *Survey) Inspect(ctx context.Context, jobs []*Job) []*Job {
	shown := []*Job{}
	for _, j := range jobs {
		j.read()
		s.locate(ctx, j)
		j.judge()
		old := len(j.entries) > 0 && time.Since(j.last().Time) > remembered
		switch {
		case j.over && s.arrays[j.Job] && len(j.Left) == 0:
		case old && len(j.Left) == 0 && (j.over || !slurmName.MatchString(j.last().Job)):
			s.index.forget(j.entries...)
		default:
			shown = append(shown, j)
		}
	}
	return shown
}

// locate finds out whether a job, or one that resumes it, is still in the queue.
func (s *Survey) locate(ctx context.Context, j *Job) {
	for _, name := range j.names() {
		q := s.queueOf(ctx, name)
		if q == nil { // only the job itself can tell
			e := j.last()
			j.over = e.ExitCode != nil && (e.Whole && e.Note == "" || gone(j.Dir))
			continue
		}
		id := shortID(name)
		j.SlurmState, j.unasked = q.states[id], q.err
		for _, task := range q.tasks[id] {
			if !isOver(q.states[task]) && !s.known[name+task[len(id):]] {
				j.SlurmState = "PENDING" // or about to record itself
				j.Tasks++
			}
		}
		if j.over = q.err == nil && isOver(j.SlurmState); !j.over {
			return
		}
	}
}
