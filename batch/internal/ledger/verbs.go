package ledger

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/files/lease"
)

// Verb is what the owner of a job wants from its running program.
type Verb string

// The verbs.
const (
	VerbCheckpoint Verb = "checkpoint"
	VerbVacate     Verb = "vacate"
	VerbKill       Verb = "kill"

	// For lam doctor: VerbRequeue ends the run as its time limit would, and VerbFailNode kills the job's processes on
	// one node other than the script's.
	VerbRequeue  Verb = "requeue"
	VerbFailNode Verb = "fail-node"
)

// An order is the empty file order.VERB.KEY in the directory of a step, and its reply is order.reply.KEY. Whoever
// removes an order has taken it, or withdrawn it.
const (
	orderPrefix = "order."
	replyWord   = "reply"
)

const (
	takeLimit  = time.Minute // for a program to take an order
	replyLimit = time.Hour   // and to carry it out
	replyPoll  = 200 * time.Millisecond
)

// Order carries a Verb from a host that shares only the file system with the job.
type Order struct {
	Verb     Verb
	dir, key string
	posted   time.Time
}

type reply struct {
	Checkpoint control.Checkpointed `json:"checkpoint"`
	Failure    *apierror.Error      `json:"failure,omitempty"`
}

func (o Order) path(word string) string { return filepath.Join(o.dir, orderPrefix+word+"."+o.key) }

// Post leaves an order for a running program. Await has to follow.
//
// Expected errors: those of the file system.
func (s *Stored) Post(v Verb) (Order, error) {
	o := Order{Verb: v, dir: s.Dir, key: rand.Text(), posted: time.Now()}
	return o, os.WriteFile(o.path(string(v)), nil, 0o600)
}

// unwantedName is a file in the directory of a step whose job lam kill is cancelling.
const unwantedName = "unwanted"

// MarkUnwanted has a running program discard its checkpoints when its job is cancelled, until undo is called.
//
// Expected errors: those of the file system.
func (s *Stored) MarkUnwanted() (undo func(), _ error) {
	path := filepath.Join(s.Dir, unwantedName)
	return func() { _ = os.Remove(path) }, os.WriteFile(path, nil, 0o600) // the step may be gone
}

// IsUnwanted reports whether Stored.MarkUnwanted is in effect.
func (s *Step) IsUnwanted() bool { return !missing(filepath.Join(s.Dir, unwantedName)) }

// Await returns the checkpoint that an order has brought. After VerbVacate and VerbKill the program has ended. An
// order that the program has not taken is withdrawn.
//
// Expected errors: one for users; ctx's; those of the file system.
func (o Order) Await(ctx context.Context) (control.Checkpointed, error) {
	defer os.Remove(o.path(replyWord))
	defer os.Remove(o.path(string(o.Verb)))
	for {
		runs, err := o.hasProgram()
		if err != nil && !missing(o.dir) {
			return control.Checkpointed{}, err
		}
		r, err := o.readReply()
		switch waited := time.Since(o.posted); {
		case err != nil:
		case r != nil && r.Failure != nil:
			err = r.Failure
		case r != nil && (!runs || o.Verb != VerbVacate && o.Verb != VerbKill):
			return r.Checkpoint, nil
		case !runs && o.Verb == VerbKill && missing(filepath.Join(o.dir, RecordName)):
			return control.Checkpointed{}, nil
		case !runs:
			err = errors.New("its run has ended meanwhile")
		case waited > takeLimit && os.Remove(o.path(string(o.Verb))) == nil:
			err = fmt.Errorf("it has not reacted in %v, and is unchanged: it may be restoring a checkpoint, suspended, or run by an earlier release", takeLimit)
		case waited > replyLimit:
			err = fmt.Errorf("it has not finished in %v; its log tells the result", replyLimit)
		case !wait.Sleep(ctx, replyPoll):
			err = context.Cause(ctx)
		}
		if err != nil {
			return control.Checkpointed{}, err
		}
	}
}

// hasProgram reports whether the step's program runs, or still removes the step. The step's lock may be the first
// file to go, but Step.Forget holds the lock of the job until the whole step is gone.
func (o Order) hasProgram() (bool, error) {
	lock := filepath.Join(o.dir, "lock")
	if runs, err := lease.IsHeld(lock); runs || err != nil || !missing(lock) {
		return runs, err
	}
	return statefile.IsLocked(filepath.Join(filepath.Dir(o.dir), "lock"))
}

// readReply returns nil if there is no reply yet.
func (o Order) readReply() (r *reply, err error) {
	if slices.Contains(listOrders(o.dir), Order{Verb: replyWord, dir: o.dir, key: o.key}) {
		err = ReadJSON(o.path(replyWord), &r)
	}
	return r, err
}

// Reply answers an order that Backup.Watch has delivered. A nil failure means success.
func (o Order) Reply(done control.Checkpointed, failure *apierror.Error) {
	_ = ledgerFormat.Save(o.path(replyWord), reply{done, failure}) // else Await ends with the run, or at its limit
}

// listOrders returns the orders and replies in the directory of a step. It reads the directory, because a client of
// NFS remembers for up to a minute that a name was missing.
func listOrders(dir string) (all []Order) {
	entries, _ := os.ReadDir(dir) // it may have been removed
	for _, e := range entries {
		if rest, ok := strings.CutPrefix(e.Name(), orderPrefix); ok {
			verb, key, _ := strings.Cut(rest, ".")
			all = append(all, Order{Verb: Verb(verb), dir: dir, key: key})
		}
	}
	return all
}

// takeOrders returns the orders that wait for the program of a step.
func takeOrders(dir string) (taken []Order) {
	for _, o := range listOrders(dir) {
		if o.Verb != replyWord && os.Remove(o.path(string(o.Verb))) == nil {
			taken = append(taken, o)
		}
	}
	return taken
}

// dropOrders removes the orders and replies that an earlier run has left.
func dropOrders(dir string) {
	for _, o := range listOrders(dir) {
		_ = os.Remove(o.path(string(o.Verb))) // its sender may be quicker
	}
}
