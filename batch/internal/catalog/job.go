package catalog

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// State is what a job is doing.
type State string

// The states.
const (
	Queued    State = "QUEUED"
	Running   State = "RUNNING"
	Stored    State = "STORED" // it does not run, and has a checkpoint
	Done      State = "DONE"
	Failed    State = "FAILED"
	Cancelled State = "CANCELLED"
	Ended     State = "ENDED" // nobody knows how
	Unknown   State = "UNKNOWN"
)

// Job is a batch job together with those that have resumed it. docs/jobs.md describes the fields.
type Job struct {
	Job        string      `json:"job"`
	ID         string      `json:"id"`
	Name       string      `json:"name"`
	ResumedAs  []string    `json:"resumed_as,omitempty"`
	State      State       `json:"state"`
	SlurmState string      `json:"slurm_state,omitempty"`
	Tasks      int         `json:"waiting_tasks,omitempty"`
	ExitCode   *int        `json:"exit_code"`
	Protected  string      `json:"protected"`
	Why        string      `json:"why"`
	Checkpoint *Checkpoint `json:"checkpoint"`
	KeptUntil  time.Time   `json:"kept_until,omitzero"`
	Figures
	Dir        string       `json:"dir"`
	Left       []string     `json:"paths,omitempty"`
	Bytes      int64        `json:"disk_bytes"`
	Notes      []string     `json:"notes,omitempty"`
	History    []ledger.Run `json:"history,omitempty"`
	SetAside   []aside.Item `json:"set_aside,omitempty"`
	AsideBytes int64        `json:"set_aside_bytes,omitempty"`
	AsideErr   error        `json:"-"` // why SetAside is incomplete

	getenv   func(string) string
	entries  []entry
	owners   ledger.Contents    // the ledger, with the jobs that only the index names
	alive    *ledger.AliveError // the job that is in the queue
	ledger   ledger.Contents
	journals []journal.Config
	unread   error           // why the ledger cannot be read
	unasked  error           // why its end is not certain
	over     bool            // known to have ended for good
	runs     bool            // a program holds its lock
	stored   *ledger.Stored  // a program that can be resumed
	failing  string          // why checkpoints fail
	loss     job.JournalLoss // that affects its checkpoint
}

// Checkpoint is the last checkpoint of a job.
type Checkpoint struct {
	Epoch job.Epoch     `json:"epoch"`
	Time  time.Time     `json:"time"`
	Age   time.Duration `json:"age_ns"`
	Bytes int64         `json:"size_bytes"`
}

// Figures are sums over the programs of a job, up to their last checkpoints or their ends.
type Figures struct {
	Runs     int           `json:"runs"`
	Idle     int           `json:"idle_runs"`
	Computed time.Duration `json:"computed_ns"`
	Cost     time.Duration `json:"cost_ns"`
	CostMS   float64       `json:"cost_ms,omitempty"` // no sum: of the latest checkpoint
}

func figuresOf(r *ledger.Record) Figures {
	f := Figures{Runs: len(r.Runs), Computed: r.End.Ran}
	for _, m := range r.Marks {
		f.Computed = max(f.Computed, m.Ran)
	}
	for _, run := range r.Runs {
		f.CostMS = cmp.Or(cost.MS(run.CheckpointCost), f.CostMS)
		if f.Cost += run.Cost; run.Idle {
			f.Idle++
		}
	}
	return f
}

func (f *Figures) add(g Figures) {
	*f = Figures{max(f.Runs, g.Runs), f.Idle + g.Idle, f.Computed + g.Computed, f.Cost + g.Cost, cmp.Or(g.CostMS, f.CostMS)}
}

func (j *Job) names() []string { return append([]string{j.Job}, j.ResumedAs...) }

// Current returns the batch system's id of the newest job.
func (j *Job) Current() string { return shortID(j.names()[len(j.ResumedAs)]) }

// InQueue returns the job that the batch system still has, running or waiting: this one, or one that resumes it.
func (j *Job) InQueue() (_ system.Identity, found bool) {
	if j.alive == nil {
		return system.Identity{}, false
	}
	return j.alive.Job, true
}

func (j *Job) addHeir(name string) {
	if name != "" && name != system.PlainName(j.Job) && !slices.Contains(j.names(), name) {
		j.ResumedAs = append(j.ResumedAs, name)
	}
}

// superseded reports whether a later job has got the number.
func (j *Job) superseded() bool {
	return strings.Contains(j.Job, system.OldSuffix) || strings.Contains(j.last().Job, system.OldSuffix)
}

// silence returns why a server that should know the job has not answered, or nil.
func (j *Job) silence() error {
	if errors.Is(j.unasked, system.ErrCannotAsk) || errors.Is(j.unasked, ledger.ErrNoServer) {
		return nil
	}
	return j.unasked
}

// last returns the newest entry; an empty one if there is none.
func (j *Job) last() entry {
	if len(j.entries) == 0 {
		return entry{}
	}
	return j.entries[len(j.entries)-1]
}

func (j *Job) note(format string, args ...any) {
	j.Notes = append(j.Notes, fmt.Sprintf(format, args...))
}

// read fills in what the ledger says, or else the index.
func (j *Job) read() {
	e, runs := j.last(), 0
	j.Name, j.ExitCode, j.failing = cmp.Or(e.Name, j.Name), e.ExitCode, e.Unprotected
	if dir := mask.Reach(j.Dir); !gone(filepath.Join(dir, ledger.CallsName)) {
		j.ledger, j.unread = ledger.Read(dir)
		j.ledger.Dir = j.Dir // from inside a job it can only be looked at
		j.Left, j.journals = []string{j.Dir}, j.ledger.Journals()
		j.addHeir(j.ledger.Calls.Heir)
	}
	for i := range j.ledger.Steps {
		j.readStep(&j.ledger.Steps[i])
	}
	for _, e := range j.entries {
		if runs += e.Runs; len(j.ledger.Steps) > 0 {
			continue
		}
		if j.journals = append(j.journals, e.Journals...); e.Whole && e.Figures.Runs > 0 { // they include those of earlier jobs
			j.Figures = Figures{}
		}
		j.add(e.Figures)
	}
	if !e.Whole { // each of its programs knows only the runs that it took part in
		j.Runs = max(j.Runs, runs)
	}
	for _, files := range j.journals {
		dirs, _, err := journal.Existing(files)
		j.Left, j.unread = append(j.Left, dirs...), cmp.Or(j.unread, err)
	}
	j.Left = slices.Compact(slices.Sorted(slices.Values(j.Left)))
	for _, dir := range j.Left {
		bytes, _ := ledger.OnDisk(mask.Reach(dir)) // a journal may hold directories that nobody can read
		j.Bytes += bytes
	}
	slices.SortFunc(j.History, func(a, b ledger.Run) int { return a.Began.Compare(b.Began) })
	j.readAside()
}

// readAside lists what the job has set aside. That outlives its ledger.
func (j *Job) readAside() {
	var stores []string
	for _, s := range j.ledger.Steps {
		stores = append(stores, s.Record.AsideStores()...)
	}
	for _, e := range j.entries {
		stores = append(stores, e.Aside...)
	}
	for _, files := range j.journals {
		stores = append(stores, journal.AsideDirs(files)...)
	}
	j.SetAside, j.AsideErr = aside.ListAll(stores)
	j.AsideBytes = aside.Bytes(j.SetAside)
}

func (j *Job) readStep(s *ledger.Stored) {
	r := s.Record
	j.add(figuresOf(r))
	j.History = append(j.History, r.Runs...)
	if j.Name == "" {
		j.Name = s.Step
	}
	if s.State == ledger.StateEnded {
		return
	}
	j.runs, j.failing = j.runs || s.State == ledger.StateRuns, cmp.Or(j.failing, r.NotCheckpointed)
	if r.NotRequeued != "" {
		j.note("%s", r.NotRequeued)
	}
	if f := r.Failure; f != nil {
		j.ExitCode, j.KeptUntil = exitCode(unix.WaitStatus(f.Status)), f.Until
		if f.Cancelled {
			j.note("it was cancelled")
		} else if f.Killed || f.Status == 0 { // a script that succeeds is kept for no other reason
			j.note("a process was killed, as for lack of memory")
		}
	}
	if s.Epoch > 0 || s.Late {
		j.stored = s
	}
	if s.Epoch == 0 {
		return
	}
	j.loss = cmp.Or(j.loss, readLoss(s))
	m := r.Marks[s.Epoch]
	if st, err := os.Stat(filepath.Join(s.Dir, ledger.RecordName)); err == nil && m.Time.IsZero() { // of a release
		m.Time = st.ModTime()
	}
	if j.Checkpoint == nil || m.Time.After(j.Checkpoint.Time) {
		j.Checkpoint = &Checkpoint{s.Epoch, m.Time, max(0, time.Since(m.Time)).Round(time.Second), m.Bytes}
	}
}

// readLoss returns what the journals lack for a rollback to the checkpoint of a program.
func readLoss(s *ledger.Stored) job.JournalLoss {
	files := s.Record.Files
	if found, _, err := journal.Existing(files); err != nil || len(found) > 0 || len(files.Dirs) == 0 {
		return journal.ReadLoss(files, s.Epoch)
	}
	var work, own unix.Stat_t // on another disk than the ledger, the journal may only be out of sight here
	if s.Record.Exact(s.Epoch) || unix.Stat(files.Dirs[0], &work) != nil || unix.Stat(s.Dir, &own) != nil || work.Dev != own.Dev {
		return job.JournalLoss{}
	}
	return job.JournalLoss{Epoch: s.Epoch, Reason: "there is no journal of the files in " + files.Dirs[0]}
}

func exitCode(status unix.WaitStatus) *int {
	code := status.ExitStatus()
	if status.Signaled() {
		code = 128 + int(status.Signal())
	}
	return &code
}

// judge sets the state, and says what the user should know.
func (j *Job) judge() {
	j.State = j.state()
	j.Protected, j.Why = j.protection()
	if j.State == Queued || j.State == Running {
		j.ExitCode, j.KeptUntil = nil, time.Time{}
	}
	if j.State == Queued { // why the last run was the last is out of date
		j.Notes = nil
	} else if text := j.last().Note; text != "" && j.Vanished() { // the note is about its checkpoints
		j.note("its checkpoints were removed, or are out of sight here")
	} else if text != "" && len(j.Notes) == 0 {
		j.note("%s", text)
	}
	for _, s := range j.ledger.Steps {
		if j.State == Stored && s.State == ledger.StateWaits && s.Epoch > 0 && s.Step != ScriptStep {
			j.note("stored and never resumed: %s, in %s", system.ShellCommand(s.Program.Argv), s.Program.Dir)
		}
	}
	if j.Idle > 0 && !j.Vanished() {
		j.note("did nothing for %s: it may hang", usertext.Count(j.Idle, "whole run", "whole runs"))
	}
	if j.Tasks > 0 {
		j.note("%s not started", usertext.Count(j.Tasks, "task has", "tasks have"))
	}
	if err := cmp.Or(j.unread, j.silence()); err != nil {
		j.note("%v", err)
	}
}

func (j *Job) state() State {
	switch slurm := j.SlurmState; {
	case j.runs || j.alive != nil && j.alive.Running:
		return Running
	case j.alive != nil:
		return Queued
	case j.unread != nil, j.silence() != nil && j.ExitCode == nil:
		return Unknown
	case j.stored != nil:
		return Stored
	case slurm == "CANCELLED", slurm == "" && j.last().Cancelled:
		return Cancelled
	case slurm == "COMPLETED", slurm == "" && j.ExitCode != nil && *j.ExitCode == 0:
		return Done
	case slurm != "" || j.ExitCode != nil:
		return Failed
	case j.over:
		return Ended
	}
	return Unknown
}

// Vanished reports whether the list of jobs knows an unfinished program that the ledger lacks.
func (j *Job) Vanished() bool { return len(j.ledger.Steps) == 0 && j.last().unfinished() }

// protection uses the words of a cluster's jobs.
func (j *Job) protection() (verdict, why string) {
	switch {
	case j.unread != nil:
		return "NO", "its records cannot be read"
	case j.failing != "" && j.stored != nil:
		return "AT_RISK", "the latest checkpoint failed: " + j.failing
	case j.failing != "":
		return "NO", "checkpoints fail: " + j.failing
	case j.loss.Reason != "":
		return "AT_RISK", j.loss.Risk()
	case j.stored != nil:
		return "YES", "it can continue from its last checkpoint"
	case j.State == Queued && j.Vanished():
		return "NO", "its checkpoints are gone, or out of sight here"
	case j.State == Queued:
		return "NO", "it has not started yet"
	case j.State == Running || j.State == Unknown:
		return "NO", "it has no checkpoint yet"
	}
	return "NO", "it has ended, and no checkpoint is kept"
}
