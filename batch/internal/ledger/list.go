package ledger

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/lease"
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

	Record *Record `json:"-"`
}

// NamedByCommand reports whether the step has got its name without --lam-name.
func (s *Stored) NamedByCommand() bool {
	return strings.HasPrefix(s.Step, system.FileName(filepath.Base(s.Program.Argv[0]))+"-")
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
		all[i].Bytes, err = OnDisk(all[i].Dir)
	}
	return all, err
}

// listJob is List for one job, without sizes. It reads nothing of other jobs, which may be many, or of a
// newer release.
func listJob(dir, id string) ([]Stored, error) { return listSteps(filepath.Join(dir, id), "*/") }

// listSteps returns the programs whose directories below dir match a pattern.
func listSteps(dir, pattern string) ([]Stored, error) {
	records, err := fs.Glob(os.DirFS(dir), pattern+RecordName)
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
	if err := ReadJSON(s.RecordFile(), &s.Record); err != nil {
		return Stored{}, err
	}
	r := &s.Record
	out := Stored{
		Job: filepath.Base(filepath.Dir(s.Dir)), Step: s.Name, Dir: s.Dir, Program: r.Program,
		State: StateWaits, Status: r.Status, Runs: len(r.Runs), Ran: r.End.Ran, Late: r.Late != nil, Record: r,
	}
	out.SetAside, _ = aside.ListAll(r.AsideStores()) // an unreadable store must not keep a job from running; lam aside reports it
	if n := len(r.Runs); n > 0 {
		out.Node = r.Runs[n-1].Node
	}
	running, err := lease.IsHeld(filepath.Join(s.Dir, "lock"))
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

// OnDisk returns what the files below dir take on disk; hard links count once, and
// files that are removed meanwhile not at all.
func OnDisk(dir string) (int64, error) {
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

// HasSteps reports whether the directory of a job has the record of a program.
func HasSteps(dir string) bool { return len(glob(dir, "*/"+RecordName)) > 0 }
