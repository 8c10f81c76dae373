package batchjobs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/host/statefile"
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
	Job    string    `json:"job"`    // as system.Job.Own
	Ledger string    `json:"ledger"` // a directory; that of another job, if this one resumes it
	Name   string    `json:"name"`
	Time   time.Time `json:"time"`          // of the last change
	Run    string    `json:"run,omitempty"` // as system.Job.Run
	Runs   int       `json:"runs,omitempty"`

	Figures     Figures          `json:"figures,omitzero"`      // of the programs that have ended
	ExitCode    *int             `json:"exit_code,omitempty"`   // of the last one
	Whole       bool             `json:"whole,omitempty"`       // the job ends with that program
	Note        string           `json:"note,omitempty"`        // for people: why lam itself has ended with ExitCode
	Unprotected string           `json:"unprotected,omitempty"` // why it runs without checkpoints
	Journals    []journal.Config `json:"journals,omitempty"`    // they stay if the user removes the ledger
}

func (x Index) path(name string) string { return filepath.Join(string(x), name+".json") }

// update changes the entry of a job. It does not wait for a file server that hangs.
func (x Index) update(name string, change func(*entry)) error {
	if !filepath.IsAbs(string(x)) {
		return nil
	}
	done := make(chan error, 1)
	go func() {
		var e entry
		if format.Load(x.path(name), &e) != nil { // Save refuses a newer one
			e = entry{}
		}
		change(&e)
		e.Job, e.Time = name, time.Now()
		err := os.MkdirAll(string(x), 0o700)
		if err == nil {
			err = format.Save(x.path(name), &e)
		}
		x.prune()
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(patience):
		return fmt.Errorf("%s: %w", x, os.ErrDeadlineExceeded)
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
		if err == nil && e.ExitCode != nil && len(e.Journals) == 0 && time.Since(e.Time) > remembered && gone(e.Ledger) {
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
func (x Index) Submitted(job, name, ledger string, began time.Time) error {
	return x.update(job, func(e *entry) {
		if e.Time.Before(began) { // numbers repeat
			*e = entry{Name: name, Ledger: ledger}
		}
	})
}

func gone(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}
