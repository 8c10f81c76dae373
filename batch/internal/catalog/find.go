package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
	"github.com/lampause/lampause/batch/internal/system/slurm"
)

// Survey is one look at the user's jobs.
type Survey struct {
	Jobs []*Job // by name; only named until Inspect

	getenv func(string) string
	queues *system.Client
	index  Index
	known  map[string]bool // full names of all jobs
	arrays map[string]bool // and of the arrays that they belong to
}

// Find finds the jobs of the index, those beside them, and those in more directories of checkpoints.
func Find(getenv func(string) string, warn func(error), dirs ...string) *Survey {
	s := &Survey{getenv: getenv, queues: system.NewLister(getenv, known.Schedulers()...), index: IndexOf(getenv), known: map[string]bool{}, arrays: map[string]bool{}}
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
	listed := map[string]bool{}
	for _, e := range entries {
		listed[filepath.Join(resolved[filepath.Dir(e.Ledger)], filepath.Base(e.Ledger))] = system.PlainName(e.Job) == filepath.Base(e.Ledger)
	}
	for _, e := range entries {
		name := filepath.Base(e.Ledger)
		dir := filepath.Join(resolved[filepath.Dir(e.Ledger)], name)
		if moved := byName[name]; byDir[dir] == nil && moved != nil && !listed[moved.Dir] && inSlurm(name) {
			dir = moved.Dir
		}
		j := add(dir)
		j.entries = append(j.entries, e)
	}
	for _, j := range s.Jobs {
		slices.SortFunc(j.entries, func(a, b entry) int { return cmp.Or(a.Began.Compare(b.Began), byNumber(a.Job, b.Job)) })
		newest := j.ResumedAs
		j.ResumedAs = nil
		for _, e := range j.entries {
			j.addHeir(system.PlainName(e.Job))
		}
		for _, name := range newest {
			j.addHeir(name)
		}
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
	if id := system.ParseName(name); id.Kind == system.KindPBS && subjobIndex.MatchString(id.Number) {
		return system.JobID(subjobIndex.ReplaceAllString(id.Number, "[]"))
	} else if id.Kind == system.KindPBS || !strings.Contains(shortID(name), "_") {
		return ""
	}
	return name[:strings.LastIndexByte(name, '_')]
}

var (
	digits      = regexp.MustCompile(`\d+`)
	subjobIndex = regexp.MustCompile(`\[\d+\]`)
	gridTask    = regexp.MustCompile(`^(\d+)\.(\d+)$`)
)

// byNumber orders names by the values of the numbers in them.
func byNumber(a, b string) int {
	pad := func(n string) string { return fmt.Sprintf("%020s", n) }
	return strings.Compare(digits.ReplaceAllStringFunc(a, pad), digits.ReplaceAllStringFunc(b, pad))
}

// Named returns the job that an id or a full name stands for, or the tasks of that array. It has an error, too,
// if they are several jobs.
func (s *Survey) Named(word string) (jobs []*Job, _ error) {
	if word = gridTask.ReplaceAllString(word, "${1}_$2"); strings.Contains(word, "[") { // a task of PBS or LSF
		word = system.FileName(word)
	}
	meant, twice := map[string]bool{}, false
	var places []string
	current := slices.ContainsFunc(s.Jobs, func(j *Job) bool { return !j.superseded() && answersTo(j.Job, word) })
	for _, j := range s.Jobs {
		if current && j.superseded() {
			continue
		}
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

// FullName returns the full name for a word under which Named has found a job.
func FullName(j *Job, word string) string {
	if array := arrayOf(j.Job); answersTo(array, word) {
		return array
	}
	return j.Job
}

func answersTo(name, word string) bool {
	id := shortID(name)
	if strings.Contains(id, "[") {
		id = strings.TrimPrefix(name, "job-")
	}
	number, _, _ := strings.Cut(id, ".") // PBS adds its server
	return name != "" && (word == name || word == id || (word == number || word+"_" == number) && id != name)
}

func inSlurm(name string) bool { return system.ParseName(name).Kind == system.KindSlurm }

// shortID returns what the batch system calls the job of a full name, with the suffix of a namesake.
func shortID(name string) string {
	if id := system.ParseName(name); id.Kind == system.KindSlurm || id.Kind == system.KindPBS {
		return id.Number + name[len(system.PlainName(name)):]
	}
	return strings.TrimPrefix(name, "job-")
}

// Waiting returns the task of an array that Slurm knows and that has not run yet, or nil.
func (s *Survey) Waiting(ctx context.Context, word string) *Job {
	array := arrayOf(word)
	for _, j := range s.Jobs {
		if !answersTo(j.Job, array) {
			continue
		}
		task := word[len(array):]
		if status, _ := s.queues.Query(ctx, system.ParseName(j.Job+task)); status.State != "" {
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
		j.getenv = s.getenv
		j.read()
		s.locate(ctx, j)
		j.judge()
		old := len(j.entries) > 0 && time.Since(j.last().Time) > remembered && len(j.SetAside) == 0
		switch {
		case j.over && s.arrays[j.Job] && len(j.Left) == 0:
		case old && len(j.Left) == 0 && (j.over || errors.Is(j.unasked, system.ErrCannotAsk)):
			s.index.forget(j.entries...)
		default:
			shown = append(shown, j)
		}
	}
	return shown
}

// locate finds out whether a job, or one that resumes it, is still in the queue.
func (s *Survey) locate(ctx context.Context, j *Job) {
	j.owners = ledger.Contents{Dir: j.Dir, Calls: j.ledger.Calls, Steps: j.ledger.Steps}
	calls := &j.owners.Calls
	for _, e := range j.entries {
		name := system.PlainName(e.Job)
		if _, known := calls.Jobs[name]; !known && !strings.Contains(e.Job, system.OldSuffix) {
			calls.AddJob(name, cmp.Or(e.Identity, system.ParseName(name)))
		}
	}
	if j.ledger.Dir == "" && len(j.ResumedAs) > 0 {
		calls.Heir = j.ResumedAs[len(j.ResumedAs)-1]
	}
	status, err := j.owners.CheckEnded(ctx, s.queues)
	j.SlurmState, j.over = status.State, err == nil
	if alive, ok := errors.AsType[ledger.AliveError](err); ok {
		j.alive = &alive
		return
	}
	j.unasked = err
	for _, name := range j.names() {
		for _, task := range slurm.ClientOf(s.queues).Tasks(ctx, calls.Identity(name)) {
			if !s.known[name+task] { // it waits, or is about to record itself
				j.SlurmState, j.over, j.alive = "PENDING", false, &ledger.AliveError{Number: shortID(name), Job: calls.Identity(name)}
				j.Tasks++
			}
		}
	}
}
