package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
)

// Stored is a program of a batch job as its directory describes it.
type Stored struct {
	Job     string        `json:"job"`
	Step    string        `json:"step"`
	Dir     string        `json:"dir"`
	Program job.Program   `json:"program"`
	State   State         `json:"state"`
	Status  *uint32       `json:"status,omitempty"` // wait status
	Runs    int           `json:"runs"`
	Node    string        `json:"node"` // of the last run
	Ran     time.Duration `json:"ran_ns"`
	Epoch   job.Epoch     `json:"epoch"`          // newest checkpoint; 0 for none
	Bytes   int64         `json:"size_bytes"`     // on disk
	Late    bool          `json:"late,omitempty"` // it has ended, and its script does not know that yet

	SetAside []aside.Item `json:"set_aside,omitempty"` // by its rollbacks
}

// State is the state of a stored program.
type State string

// The states.
const (
	StateRuns  State = "runs"
	StateWaits State = "stored" // for the next run of its job
	StateEnded State = "ended"
)

// List returns the programs that are stored below dir, by job and name.
//
// Expected errors: statefile.ErrNewer; those of the file system.
func List(dir string) ([]Stored, error) {
	all, err := listSteps(dir, "*/*/")
	for i := 0; i < len(all) && err == nil; i++ {
		all[i].Bytes, err = onDisk(all[i].Dir)
	}
	return all, err
}

// listJob is List for one job, without sizes. It reads nothing of other jobs, which may be many, or of a
// newer release.
func listJob(dir, id string) ([]Stored, error) { return listSteps(filepath.Join(dir, id), "*/") }

// listSteps returns the programs whose directories below dir match a pattern.
func listSteps(dir, pattern string) ([]Stored, error) {
	records, err := fs.Glob(os.DirFS(dir), pattern+recordName)
	if err != nil {
		return nil, err
	}
	out := []Stored{}
	for _, path := range records {
		s := &Step{Dir: filepath.Join(dir, filepath.Dir(path)), Name: filepath.Base(filepath.Dir(path))}
		one, err := s.stored()
		if errors.Is(err, fs.ErrNotExist) {
			continue // removed meanwhile
		}
		if err != nil {
			return nil, err
		}
		out = append(out, one)
	}
	slices.SortFunc(out, func(a, b Stored) int { return strings.Compare(a.Dir, b.Dir) })
	return out, nil
}

func (s *Step) stored() (Stored, error) {
	if err := readJSON(s.recordFile(), &s.Record); err != nil {
		return Stored{}, err
	}
	r := &s.Record
	out := Stored{
		Job: filepath.Base(filepath.Dir(s.Dir)), Step: s.Name, Dir: s.Dir, Program: r.Program,
		State: StateWaits, Status: r.Status, Runs: len(r.Runs), Ran: r.End.Ran, Late: r.Late != nil,
	}
	out.SetAside, _ = r.setAside() // an unreadable store must not keep a job from running; lam aside reports it
	if n := len(r.Runs); n > 0 {
		out.Node = r.Runs[n-1].Node
	}
	running, err := statefile.IsLocked(filepath.Join(s.Dir, "lock"))
	if err != nil {
		return out, err
	}
	newest, err := s.Newest()
	if err != nil {
		return out, err
	}
	if len(newest) > 0 {
		out.Epoch, out.Ran = newest[0], r.Marks[newest[0]].Ran
	}
	if r.Status != nil {
		out.State = StateEnded
	} else if running {
		out.State = StateRuns
	}
	return out, nil
}

// onDisk returns what the files below dir take on disk; hard links count once, and
// files that are removed meanwhile not at all.
func onDisk(dir string) (int64, error) {
	var total int64
	seen := map[uint64]bool{}
	err := filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil || e.IsDir() {
			return err
		}
		st, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if sys, ok := st.Sys().(*syscall.Stat_t); ok && !seen[sys.Ino] {
			seen[sys.Ino] = true
			total += sys.Blocks * 512
		}
		return nil
	})
	return total, err
}

// mostInVain is how many runs may end before their time between two checkpoints of a program.
const mostInVain = 3

// inVain counts a run that ended before its time, and not by the batch system.
//
// Expected errors: those of the file system; one when there were too many since the newest
// checkpoint: the next run would end the same way.
func (s *Step) inVain() error {
	if s.Record.Rescued == mostInVain {
		return fmt.Errorf("%d more runs ended before the program got any further than its checkpoint in %s: it is not run again", mostInVain, s.Dir)
	}
	s.Record.Rescued++
	return s.Save()
}

// Rescue has the job run again when one of its programs is stored and does not run,
// because the process that carried it was killed. With dead, that process was lost with its node: file
// servers take a while to release its locks.
//
// Expected errors: those of the file system and of the batch system; one when earlier
// runs did not get any further.
func Rescue(ctx context.Context, s System, dir string, dead bool) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	j, err := jobOf(ctx, s, func(string) {})
	if errors.Is(err, ErrSaved) {
		return true, nil
	}
	if err == nil {
		j, err = settled(ctx, dir, j, s, func(string) {})
	}
	if err != nil || j.ID == "" {
		return false, err
	}
	if err := checkVersions(filepath.Join(dir, j.ID)); err != nil {
		return false, err
	}
	steps, err := listJob(dir, j.ID)
	if err != nil {
		return false, err
	}
	at := slices.IndexFunc(steps, func(one Stored) bool {
		return (one.Epoch != 0 || one.Late) && (one.State == StateWaits || dead && one.State == StateRuns)
	})
	if at < 0 {
		return false, nil
	}
	one := steps[at]
	step := &Step{Dir: one.Dir}
	if err := readJSON(step.recordFile(), &step.Record); err != nil {
		return false, err
	}
	if err := step.inVain(); err != nil {
		return false, err
	}
	for {
		err := s.Requeue(ctx, false)
		if errors.Is(err, errCancelled) {
			return false, nil
		}
		if err == nil || errors.Is(err, errNoRequeue) || errors.Is(err, errResubmit) { // then the next run is up to the user
			return true, nil
		}
		if !wait.Sleep(ctx, tryAgain) {
			return false, fmt.Errorf("%s is stored, and its job is not run again: %w%s", one.Dir, err, j.goOn())
		}
	}
}

// HasStored reports whether earlier runs of the job have left programs below dir. Outside of any
// job, only those with the command line argv count.
//
// Expected errors: those of the file system and of the batch system.
func HasStored(ctx context.Context, s System, dir string, argv []string) (bool, error) {
	if box := RulesOf(s).sandbox; box != nil {
		_, err := os.Lstat(box.path(archiveName))
		return err == nil, nil
	}
	j, err := s.Job(ctx)
	if err != nil {
		return false, err
	}
	steps, err := listJob(dir, cmp.Or(j.ID, noJob))
	return slices.ContainsFunc(steps, func(one Stored) bool { return j.ID != "" || slices.Equal(one.Program.Argv, argv) }), err
}

// Forget removes what is stored of the job, whose last program has ended without its script.
//
// Expected errors: those of the file system and of the batch system.
func Forget(ctx context.Context, s System, dir string) error {
	j, err := s.Job(ctx)
	if err == nil {
		j, err = settled(ctx, dir, j, s, func(string) {})
	}
	if err != nil || j.ID == "" {
		return err
	}
	return removeJob(filepath.Join(dir, j.ID))
}
