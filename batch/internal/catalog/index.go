package catalog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/journal"
)

// IndexVariable names the directory of the Index.
const IndexVariable = "LAM_BATCH_INDEX"

// format is the version of the entries, and of the request in a ledger.
const format statefile.Format = 1

const (
	// remembered is how long a job that has left nothing is still listed.
	remembered = 7 * 24 * time.Hour
	// patience is how long a job waits for the home directory, or for Slurm, to be recorded.
	patience = 5 * time.Second
)

// Index is a directory with one file for each batch job of a user. Anything but an absolute path is no index.
type Index string

// IndexOf returns the user's index. It is not in LAM_STATE_DIR, which may be local to a node.
func IndexOf(getenv func(string) string) Index {
	if dir := getenv(IndexVariable); dir != "" {
		return Index(dir)
	}
	state := getenv("XDG_STATE_HOME")
	if !filepath.IsAbs(state) {
		state = filepath.Join(getenv("HOME"), ".local/state")
	}
	return Index(filepath.Join(state, "lam", "batch.lam"))
}

// Variable returns the setting that leads a job to the index.
func (x Index) Variable() string { return IndexVariable + "=" + string(x) }

// entry is the file of a job. An array has one from its submission, and each task one from its first run.
type entry struct {
	Job    string    `json:"job"`    // as system.Job.Own, with the suffix of a namesake
	Ledger string    `json:"ledger"` // a directory; that of another job, if this one resumes it
	Name   string    `json:"name"`
	Time   time.Time `json:"time"`           // of the last change
	Began  time.Time `json:"began,omitzero"` // of the first; releases up to 2683f688 have none
	Run    string    `json:"run,omitempty"`  // as system.Job.Run
	Runs   int       `json:"runs,omitempty"`

	Identity system.Identity `json:"identity,omitzero"`
	// Steps are those that the ledger must have, and whether each has finished. Releases up to 2683f688 have none.
	Steps map[string]bool `json:"steps,omitempty"`

	Figures     Figures          `json:"figures,omitzero"`      // of the programs that have ended
	ExitCode    *int             `json:"exit_code,omitempty"`   // of the last one
	Cancelled   bool             `json:"cancelled,omitempty"`   // by its owner, which Slurm soon forgets
	Whole       bool             `json:"whole,omitempty"`       // the job ends with that program
	Note        string           `json:"note,omitempty"`        // for people: why lam itself has ended with ExitCode
	Unprotected string           `json:"unprotected,omitempty"` // why it runs without checkpoints
	Journals    []journal.Config `json:"journals,omitempty"`    // they stay if the user removes the ledger
	Aside       []string         `json:"aside,omitempty"`       // stores of data that was set aside; they outlive the ledger
}

func (x Index) path(name string) string { return filepath.Join(string(x), name+".json") }

// load returns the entry of a job, which has only a name if there is none. Jobs of two servers do not share one.
func (x Index) load(name string, id system.Identity) entry {
	var e entry
	name = system.PlainName(name)
	switch qualified := id.Qualify(name); {
	case format.Load(x.path(qualified), &e) == nil:
		e.Job = qualified
	case format.Load(x.path(name), &e) != nil: // Save refuses a newer one
		e = entry{Job: name}
	case id.OtherServer(e.Identity):
		e = entry{Job: qualified}
	default:
		e.Job = name
	}
	return e
}

// access calls do if there is an index. It does not wait for a file server that hangs.
func (x Index) access(do func() error) error {
	if !filepath.IsAbs(string(x)) {
		return nil
	}
	done := make(chan error, 1)
	go func() { done <- do() }()
	select {
	case err := <-done:
		return err
	case <-time.After(patience):
		return fmt.Errorf("%s: %w", x, os.ErrDeadlineExceeded)
	}
}

// update changes the entry of a job.
func (x Index) update(name string, id system.Identity, change func(*entry)) error {
	return x.access(func() error {
		e := x.load(name, id)
		old := e
		if change(&e); old.Run != "" && old.Run != e.Run && host.Resolved(old.Ledger) != host.Resolved(e.Ledger) && !gone(old.Ledger) {
			x.archive(old)
		}
		if e.Time.IsZero() { // a new job
			e.Began = time.Now()
		}
		e.Job, e.Time = old.Job, time.Now()
		err := os.MkdirAll(string(x), 0o700)
		if err == nil {
			err = format.Save(x.path(e.Job), &e)
		}
		x.prune()
		return err
	})
}

// archive keeps the entry of a job whose number was used again.
func (x Index) archive(e entry) {
	for n, name := 1, e.Job; ; n++ {
		e.Job = fmt.Sprint(name, system.OldSuffix, n)
		if _, err := os.Lstat(x.path(e.Job)); err != nil {
			_ = format.Save(x.path(e.Job), &e) // --lam-dir still finds the job
			return
		}
	}
}

// entries yields the entries, and the errors of those that cannot be read.
func (x Index) entries(yield func(entry, error) bool) {
	if !filepath.IsAbs(string(x)) {
		return
	}
	files, err := os.ReadDir(string(x))
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !yield(entry{}, err) {
		return
	}
	for _, f := range files {
		name, ok := strings.CutSuffix(f.Name(), ".json")
		if !ok {
			continue
		}
		var e entry
		err := format.Load(x.path(name), &e)
		if err == nil && (e.Job != name || !filepath.IsAbs(e.Ledger)) {
			err = fmt.Errorf("%s is damaged: remove it", x.path(name))
		}
		if !errors.Is(err, fs.ErrNotExist) && !yield(e, err) {
			return
		}
	}
}

// prune forgets old jobs that have finished and left nothing, once a day. A listing also forgets those whose
// end only Slurm knows.
func (x Index) prune() {
	stamp := filepath.Join(string(x), ".pruned")
	if st, err := os.Stat(stamp); err == nil && time.Since(st.ModTime()) < 24*time.Hour || os.WriteFile(stamp, nil, 0o600) != nil {
		return
	}
	for e, err := range x.entries {
		if err == nil && e.ExitCode != nil && len(e.Journals) == 0 && !e.unfinished() && time.Since(e.Time) > remembered && gone(e.Ledger) && len(existing(e.Aside)) == 0 {
			x.forget(e)
		}
	}
}

func (x Index) forget(entries ...entry) {
	for _, e := range entries {
		_ = os.Remove(x.path(e.Job)) // else it is listed for longer
	}
}

// Submitted records a job whose submission began at a time. The job itself may have been quicker.
func (x Index) Submitted(job string, id system.Identity, name, ledger string, began time.Time) error {
	return x.update(job, id, func(e *entry) {
		if e.Time.Before(began) { // numbers repeat
			*e = entry{Name: name, Ledger: ledger, Identity: id}
		}
	})
}

// existing returns those of some paths that exist, sorted and each once.
func existing(paths []string) []string {
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(paths))), gone)
}

func gone(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}
