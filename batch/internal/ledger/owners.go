package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/wait"
)

// AddJob records a job that works in the ledger, or waits to. The time of the job's first submission stays.
func (c *Calls) AddJob(name string, id system.Identity) {
	if c.Jobs == nil {
		c.Jobs = map[string]system.Identity{}
	}
	was := c.Jobs[name]
	id.Submitted, id.Server, id.Origin = cmp.Or(was.Submitted, id.Submitted), cmp.Or(id.Server, was.Server), cmp.Or(id.Origin, was.Origin)
	if id.Kind != "" {
		c.Jobs[name] = id
	}
}

// Identity returns what is known of the job of a name.
func (c *Calls) Identity(name string) system.Identity {
	return cmp.Or(c.Jobs[system.PlainName(name)], system.ParseName(name))
}

// owners returns the jobs that may need the ledger, the newest last.
func (c *Contents) owners() (all []system.Identity) {
	base := filepath.Base(c.Dir)
	first := system.PlainName(base)
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(c.Calls.Jobs)), func(name string) bool { return name == first || name == c.Calls.Heir })
	_, recorded := c.Calls.Jobs[first]
	chosen := !recorded && c.Calls.Heir != "" && system.ParseName(first).Kind == system.KindOther // by JobVariable, and no job's own
	if !chosen && !strings.Contains(base, system.OldSuffix) {
		names = slices.Insert(names, 0, first)
	}
	if c.Calls.Heir != "" {
		names = append(names, c.Calls.Heir)
	}
	for _, name := range names {
		all = append(all, c.Calls.Identity(name))
	}
	return all
}

// AliveError says that a job still needs a ledger.
type AliveError struct {
	Number  string
	Running bool
	Job     system.Identity // zero unless its server has said so
}

// Error implements error.
func (e AliveError) Error() string {
	if e.Running {
		return "job " + e.Number + " is running"
	}
	return "job " + e.Number + " is queued"
}

// CheckEnded is the one test of whether a job has ended: the servers say so of all jobs that have worked in the
// ledger or wait to. It returns the status of a living job, or else of the newest. Whoever acts on the result
// holds the ledger's lock.
//
// Expected errors: AliveError; any other says why the end is not certain.
func (c *Contents) CheckEnded(ctx context.Context, q system.Querier) (last system.Status, doubt error) {
	owners := c.owners()
	for i, listed := 0, false; i < len(owners); i++ {
		id := owners[i]
		status, err := q.Query(ctx, id)
		if requeued := status.MayReturn && c.Calls.Submitter != "" && c.Calls.Submitter == c.Calls.Run; err == nil && (!status.Ended || requeued) {
			return status, AliveError{id.Number, status.Running, id}
		}
		if last = status; i == len(owners)-1 && err == nil && !listed && c.hasUnfinished() {
			var more []system.Identity
			more, err = q.Resuming(ctx, id.Kind, filepath.Base(c.Dir))
			if owners, listed = append(owners, more...), true; status.Unknown && id.Server == "" && c.awaitsRun() {
				err = ErrNoServer
			}
		}
		doubt = cmp.Or(doubt, err)
	}
	return last, doubt
}

// ErrNoServer says that a job may be waiting on another cluster of the same name.
var ErrNoServer = errors.New("it is not in the queue here, but an earlier release has stored it for another run without naming its server")

func (c *Contents) hasUnfinished() bool {
	return slices.ContainsFunc(c.Steps, func(s Stored) bool { return s.State != StateEnded })
}

// awaitsRun reports whether a program has a checkpoint, and nothing says that its job has ended.
func (c *Contents) awaitsRun() bool {
	return slices.ContainsFunc(c.Steps, func(s Stored) bool { return s.Epoch > 0 && s.Record.Failure == nil && s.Record.NotRequeued == "" })
}

// chooseName returns j under the name of its own ledger. It leaves the plain name to a namesake that may be alive;
// Open moves any other namesake aside.
func chooseName(ctx context.Context, dir string, j system.Job, s system.System) (system.Job, error) {
	if j.ID == "" || j.Named {
		return j, nil
	}
	qualified := j.Identity.Qualify(j.ID)
	for _, name := range append([]string{qualified, j.ID}, j.Aliases...) {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			j.ID = name
			break
		}
	}
	var calls Calls
	if err := ReadJSON(filepath.Join(dir, j.ID, CallsName), &calls); err != nil {
		return j, err
	}
	recorded := calls.Jobs[system.PlainName(j.ID)]
	for begin := time.Now(); j.Unidentified != nil && recorded.Submitted != "" && calls.Run != j.Run; {
		if time.Since(begin) > system.Patience || !wait.Sleep(ctx, system.TryAgain) {
			return j, Refusal{Err: fmt.Errorf("cannot tell whether %s is of this job or of an earlier one with its number: %w%s", filepath.Join(dir, j.ID), j.Unidentified, j.ResumeHint())}
		}
		if again, err := s.Job(ctx); err == nil {
			j.Identity, j.First, j.Unidentified = again.Identity, again.First, again.Unidentified
		}
	}
	if j.Is(recorded, calls.Run) {
		return j, nil
	}
	c, err := Read(filepath.Join(dir, j.ID))
	c.Dir += system.OldSuffix + "1" // only its heirs are left to ask about
	_, alive := c.CheckEnded(ctx, s)
	if j.Identity.OtherServer(recorded) || alive != nil || slices.ContainsFunc(c.Steps, func(one Stored) bool { return one.State == StateRuns }) {
		j.ID = qualified
	}
	return j, err
}

// displace moves the ledger of an earlier job with the same number aside. The ledger's lock is held.
func (l *Ledger) displace() error {
	for n := 1; ; n++ {
		l.Displaced = fmt.Sprint(l.Dir, system.OldSuffix, n)
		if _, err := os.Lstat(l.Displaced); err != nil {
			return errors.Join(os.Rename(l.Dir, l.Displaced), l.make())
		}
	}
}
