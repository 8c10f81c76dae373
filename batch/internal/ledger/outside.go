package ledger

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/journal"
)

// Contents is the ledger of a job, as commands outside of the job see it.
type Contents struct {
	Dir   string
	Calls Calls
	Steps []Stored // without sizes
}

// Read reads the directory of a job, and changes nothing.
//
// Expected errors: statefile.ErrNewer; those of the file system.
func Read(dir string) (c Contents, err error) {
	c.Dir = dir
	if err := checkVersions(dir); err != nil {
		return c, err
	}
	c.Steps, err = listSteps(dir, "*/")
	return c, errors.Join(err, ReadJSON(filepath.Join(dir, CallsName), &c.Calls))
}

// ErrTakenOver says that another job has taken a ledger over since Read.
var ErrTakenOver = errors.New("the job has just been resumed")

// Reserve keeps other commands from resuming or removing the job, until the file is closed.
//
// Expected errors: ErrTakenOver; those of the file system.
func (c *Contents) Reserve(ctx context.Context) (*os.File, error) {
	ctx, cancel := wait.WithTimeout(ctx, system.AskLimit)
	defer cancel()
	f, err := awaitLock(ctx, filepath.Join(c.Dir, ".reserved"), nil, statefile.Lock)
	if err != nil {
		return nil, err
	}
	var now Calls
	if err = ReadJSON(filepath.Join(c.Dir, CallsName), &now); err == nil && (now.Heir != c.Calls.Heir || now.Run != c.Calls.Run) {
		err = ErrTakenOver
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// AddWaiting records a queued job that will go on with this one, so that the ledger stays. With sole, no other job may.
func (c *Contents) AddWaiting(ctx context.Context, name string, id system.Identity, sole bool) error {
	l := &Ledger{Dir: c.Dir}
	return l.Update(ctx, func(now *Calls) error {
		if l.Job.Run = now.Run; sole {
			now.Heir = name
		}
		delete(now.Jobs, name) // numbers repeat
		now.AddJob(name, id)
		return nil
	})
}

// Journals returns the journals that the records name.
func (c *Contents) Journals() (all []journal.Config) {
	for _, s := range c.Steps {
		all = append(append(all, s.Record.Left...), s.Record.Files)
	}
	return all
}
