package catalog

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
)

// errStored carries a positive answer out of Index.access.
var errStored = errors.New("the index knows a stored program")

func (e *entry) noteStep(name string, stored, finished bool) {
	if e.Steps == nil {
		e.Steps = map[string]bool{}
	}
	if e.Steps[name] = finished; !stored {
		delete(e.Steps, name)
	}
}

// unfinished reports whether the job has left a program to continue.
func (e entry) unfinished() bool {
	if e.Identity.Kind == "" { // of a release up to 2683f688
		return len(e.Journals) > 0 || e.Run != "" && e.ExitCode == nil && e.Unprotected == ""
	}
	return slices.Contains(slices.Collect(maps.Values(e.Steps)), false)
}

// failed reports whether the job's script has ended by itself. Repeated, it starts from its beginning anyway.
func (e entry) failed() bool {
	const killed = 137
	return e.Whole && e.ExitCode != nil && e.Note == "" && *e.ExitCode < killed
}

func (x Index) confirms(test func() bool) bool {
	return errors.Is(x.access(func() error {
		if test() {
			return errStored
		}
		return nil
	}), errStored)
}

// Began implements carry.JobList.
func (x Index) Began(step *ledger.Step) bool {
	j, dir, name := step.Ledger.Job, step.Ledger.Dir, step.Name
	return j.ID != "" && x.confirms(func() bool {
		e := x.load(j.Own(), j.Identity)
		if j.Heir != "" && (e.Run == "" || !j.Is(e.Identity, e.Run)) {
			e = x.newest(func(other string) bool { return other == dir })
		} else if !j.Is(e.Identity, e.Run) {
			return false
		}
		_, listed := e.Steps[name]
		switch {
		case system.PlainName(e.Ledger) != system.PlainName(dir) || e.failed():
			return false
		case e.Identity.Kind == "":
			return e.unfinished() && !ledger.HasSteps(dir)
		case e.Run == j.Run && e.Steps[name]: // the same command again, after a removal between two calls
			return false
		}
		return listed && (e.unfinished() || j.Heir == "" && j.Identity.Kind != system.KindOther)
	})
}

// newest returns the entry of the job that has last run in a ledger.
func (x Index) newest(match func(dir string) bool) (last entry) {
	for e, err := range x.entries {
		if err == nil && e.Run != "" && match(e.Ledger) && e.Time.After(last.Time) {
			last = e
		}
	}
	return last
}

// Unfinished implements carry.JobList. Users also choose names for ledgers that do not exist yet, but hardly those
// of a server's jobs.
func (x Index) Unfinished(j system.Job, dir string) bool {
	kind := system.ParseName(j.ID).Kind
	ofServer := kind == system.KindSlurm || kind == system.KindPBS
	return x.confirms(func() bool {
		e := x.newest(func(other string) bool { return other == dir || ofServer && filepath.Base(other) == j.ID })
		if e.Run == "" {
			return ofServer && (j.First || j.Sweeps || j.Successor)
		}
		return e.unfinished() && (kind != system.KindOther || !e.failed())
	})
}

// Sign implements carry.JobList.
func (x Index) Sign(name string) string {
	path := filepath.Join(string(x), name)
	if !x.confirms(func() bool { return os.MkdirAll(string(x), 0o700) == nil && os.WriteFile(path, nil, 0o600) == nil }) {
		return ""
	}
	return path
}

// Signed implements carry.JobList.
func (x Index) Signed(name string) bool {
	return x.confirms(func() bool {
		_, err := os.Stat(filepath.Join(string(x), name))
		return err == nil
	})
}
