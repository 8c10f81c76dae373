package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/files/mask"
)

// leaveLimit bounds the wait for a vacated or killed job to leave Slurm's queue.
const leaveLimit = 2 * time.Minute

// ErrNotRunning says that a job has no program that could take an order.
var ErrNotRunning = errors.New("it runs no protected program")

// Result is what an order has done to a job.
type Result struct {
	Job         *Job
	Checkpoints []control.Checkpointed // one for each running program
	Err         error                  // ErrNotRunning, or another one for users

	orders []ledger.Order
}

// Order gives an order to the jobs that Named and Inspect have returned for a word, and waits for all of them.
// Under Slurm, VerbKill cancels the job, also in the queue.
func (s *Survey) Order(ctx context.Context, word string, jobs []*Job, v ledger.Verb) []Result {
	q, results := known.NewClient(s.getenv), make([]Result, len(jobs))
	array, isArray := namedArray(word, jobs)
	var failed error
	unmark := func() {}
	if v == ledger.VerbKill {
		unmark = markUnwanted(jobs)
	}
	if isArray && v == ledger.VerbKill { // at once, as waiting tasks would take the places of others
		failed = q.Cancel(ctx, array)
	}
	for i, j := range jobs {
		switch r := &results[i]; {
		case v != ledger.VerbKill || !j.inSlurmQueue():
			r.orders, r.Err = j.post(v)
		case isArray:
			r.Err = failed
		default:
			r.Err = q.Cancel(ctx, j.alive.Job)
		}
	}
	for i, j := range jobs {
		r := &results[i]
		r.Job = j
		for _, o := range r.orders {
			done, err := o.Await(ctx)
			if r.Err = cmp.Or(r.Err, err); err == nil {
				r.Checkpoints = append(r.Checkpoints, done)
			}
		}
	}
	if slices.ContainsFunc(results, func(r Result) bool { return r.Err != nil && r.Job.inSlurmQueue() }) {
		unmark()
	}
	ctx, cancel := wait.WithTimeout(ctx, leaveLimit)
	defer cancel()
	for _, r := range results {
		if r.Err == nil && (v == ledger.VerbVacate || v == ledger.VerbKill) && r.Job.inSlurmQueue() {
			awaitEnd(ctx, q, r.Job.alive.Job)
		}
	}
	return results
}

// markUnwanted tells the running programs of jobs that the cancellation to come is that of lam kill.
func markUnwanted(jobs []*Job) (undo func()) {
	var marks []func()
	for _, j := range jobs {
		for i := range j.ledger.Steps {
			if s := &j.ledger.Steps[i]; s.State == ledger.StateRuns && j.inSlurmQueue() {
				unmark, _ := s.MarkUnwanted() // then the checkpoint stays, and the job says so
				marks = append(marks, unmark)
			}
		}
	}
	return func() {
		for _, unmark := range marks {
			unmark()
		}
	}
}

// namedArray returns the array of Slurm that a word names, if jobs are its tasks.
func namedArray(word string, jobs []*Job) (system.Identity, bool) {
	for _, j := range jobs {
		for _, name := range j.names() {
			if inSlurm(name) && answersTo(arrayOf(name), word) {
				id := j.owners.Calls.Identity(name)
				id.Number, _, _ = strings.Cut(id.Number, "_")
				return id, true
			}
		}
	}
	return system.Identity{}, false
}

// inSlurmQueue reports whether Slurm has the job, running or waiting.
func (j *Job) inSlurmQueue() bool { return j.alive != nil && j.alive.Job.Kind == system.KindSlurm }

// post leaves an order for each running program of the job.
func (j *Job) post(v ledger.Verb) (orders []ledger.Order, _ error) {
	switch {
	case j.unread != nil:
		return nil, j.unread
	case !j.runs:
		return nil, ErrNotRunning
	case j.SlurmState == "SUSPENDED":
		return nil, errors.New("it is suspended")
	case mask.Reach(j.Dir) != j.Dir:
		return nil, fmt.Errorf("run lam %s outside of the job", v)
	}
	for i := range j.ledger.Steps {
		if s := &j.ledger.Steps[i]; s.State == ledger.StateRuns {
			o, err := s.Post(v)
			if err != nil {
				return orders, err
			}
			orders, j.stored = append(orders, o), cmp.Or(j.stored, s)
		}
	}
	return orders, nil
}

// awaitEnd waits while Slurm has a job in its queue, so that lam resume and lam clean can follow.
func awaitEnd(ctx context.Context, q *system.Client, id system.Identity) {
	for {
		if status, err := q.Query(ctx, id); err != nil || status.Ended || !wait.Sleep(ctx, time.Second) {
			return
		}
	}
}
