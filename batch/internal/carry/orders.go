package carry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/cost"
)

// orderBook holds the orders of the job's owner until they are answered.
type orderBook struct {
	open   []openOrder
	latest control.Checkpointed
}

type openOrder struct {
	ledger.Order
	served bool // by the checkpoint under way, which has begun after it
}

// accept returns the event for an order, or nil.
func (b *orderBook) accept(o ledger.Order) machine.Event {
	event, known := map[ledger.Verb]machine.Event{
		ledger.VerbCheckpoint: machine.Requested{}, ledger.VerbVacate: machine.VacateOrdered{}, ledger.VerbKill: machine.KillOrdered{},
		ledger.VerbRequeue: machine.RequeueOrdered{},
	}[o.Verb]
	if !known {
		o.Reply(control.Checkpointed{}, apierror.New(apierror.Refused, "it is run by an earlier release, which cannot do that"))
		return nil
	}
	b.open = append(b.open, openOrder{Order: o})
	return event
}

// serve notes that a checkpoint begins.
func (b *orderBook) serve() {
	for i := range b.open {
		b.open[i].served = true
	}
}

// settle answers the orders for which a checkpoint is the result.
func (b *orderBook) settle(r saved) {
	var failure *apierror.Error
	if r.err != nil {
		failure = apierror.New(apierror.Refused, "the checkpoint has failed: %v", r.err)
	} else {
		b.latest = control.Checkpointed{Epoch: r.Epoch, Bytes: r.size(), StallMS: cost.MS(r.Stall), Stored: r.New, TookMS: cost.MS(r.Took)}
	}
	b.open = slices.DeleteFunc(b.open, func(o openOrder) bool {
		done := o.Verb == ledger.VerbCheckpoint && o.served || o.Verb == ledger.VerbVacate && r.last && r.err != nil ||
			o.Verb == ledger.VerbRequeue && r.last
		if done {
			o.Reply(b.latest, failure)
		}
		return done
	})
}

func (b *orderBook) has(v ledger.Verb) bool {
	return slices.ContainsFunc(b.open, func(o openOrder) bool { return o.Verb == v })
}

// NodeFailer is a Program on several nodes.
type NodeFailer interface {
	// FailNode kills the program's processes and the daemon on one node, and returns when the program has recovered.
	//
	// Expected errors: one for users; ctx's.
	FailNode(ctx context.Context) error
}

// failNode carries out ledger.VerbFailNode.
func failNode(ctx context.Context, p Program, o ledger.Order) {
	var failure *apierror.Error
	if nodes, several := p.(NodeFailer); !several {
		failure = apierror.New(apierror.Refused, "it runs on one node")
	} else if err := nodes.FailNode(ctx); err != nil {
		failure = apierror.New(apierror.Refused, "%v", err)
	}
	o.Reply(control.Checkpointed{}, failure)
}

// killedError ends a job whose owner has killed its program.
type killedError struct{ error }

// ExitCode is that of SIGKILL.
func (killedError) ExitCode() int { return 128 + int(unix.SIGKILL) }

// endOrdered is driver.end for a run that may have orders, and answers them. A killed step has no place for a reply.
func (d *driver) endOrdered(ctx context.Context, e machine.End) (status unix.WaitStatus, err error) {
	orders := &d.saver.orders
	if e.Outcome == machine.Vacated {
		err = storedError{fmt.Errorf("the job was vacated: it is stored, and ends%s", cmp.Or(d.resumeHint(), " (the same command resumes it)"))}
	} else if status, err = d.end(ctx, e); e.Outcome == machine.Discarded && orders.has(ledger.VerbKill) {
		return status, killedError{errors.Join(errors.New("the job was ended by lam kill"), err)}
	}
	for _, o := range orders.open {
		switch {
		case o.Verb == ledger.VerbVacate && e.Outcome == machine.Vacated:
			o.Reply(orders.latest, nil)
		case e.Outcome == machine.Continues:
			o.Reply(orders.latest, apierror.New(apierror.Refused, "its run has ended meanwhile, and it continues in the next one"))
		}
	}
	return status, err
}
