package launch

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/mpi/rankenv"
)

// Files are the files that are rolled back with the job: all below Dirs. Without Dirs there is no witness.
type Files struct {
	Dirs   []string // absolute
	Key    string   // names the job's journals, the same on all nodes and after a restart; letters and digits
	Shared bool     // the job has other pods
	Start  bool     // they can be rolled back to how they are before the ranks start

	Exempt     []string          // as in journal.Config
	AsideLimit int64             // likewise
	Scratch    *scratchdir.Scope // as for undo.WithScratch

	Images  string   // their directory
	Relayed []string // as in witness.Order
	Relay   string
}

// watchFiles makes pod-init witness changes to files, from the first process on. A pod can also run
// without a witness; Files then returns the reason.
//
// Expected errors: context.DeadlineExceeded. A file server that is slow for a moment must not
// cost a job its witness for good. statefile.ErrNewer: the job has journals, and needs them.
func (p *Processes) watchFiles(ctx context.Context) error {
	ctx, cancel := progress.WithTimeout(ctx, launchTimeout)
	defer cancel()
	f := p.cfg.Files
	open := func(ctx context.Context, o witness.Order) (witness.Answer, error) {
		o.Relayed, o.Relay = f.Relayed, f.Relay
		return p.init.Files(ctx, o)
	}
	err := undo.Open(ctx, undo.WithScratch(undo.WithImages(open, f.Images), f.Scratch), journal.Config{Dirs: f.Dirs, Key: f.Key, Exempt: f.Exempt, AsideLimit: f.AsideLimit}, f.Shared)
	if err == nil && f.Start {
		if _, err = p.init.Files(ctx, witness.Order{Op: witness.Start}); err != nil && ctx.Err() == nil {
			return initFailure(err)
		}
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return noAnswer(strings.Join(f.Dirs, ", "))
	case errors.Is(err, statefile.ErrNewer):
		return err
	case err != nil && len(f.Dirs) > 0:
		p.cfg.Log.Warn().Err(err).Msg("no witness")
	}
	p.mu.Lock()
	p.blind = err
	p.mu.Unlock()
	if err != nil && rankenv.StoresUndumpable(p.cfg.Spec.Env) {
		return handlers.Client{Init: p}.Intercept(ctx, handlers.Tables{})
	}
	return nil
}

func noAnswer(what string) error {
	return fmt.Errorf("the file system of %s did not answer in %v; try again when it does: %w", what, launchTimeout, context.DeadlineExceeded)
}

// Files sends an order to the witness of the files. It does not block other calls.
//
// Expected errors: witness.ErrNone, with the reason; those of witness.Ask; ErrGone.
func (p *Processes) Files(ctx context.Context, o witness.Order) (witness.Answer, error) {
	init, err := p.client()
	if err != nil {
		return witness.Answer{}, err
	}
	p.mu.Lock()
	err = p.blind
	p.mu.Unlock()
	if err != nil {
		return witness.Answer{}, err
	}
	a, err := init.Files(ctx, o)
	return a, initFailure(err)
}

// Ask implements witness.Asker, for a handlers.Client.
//
// Expected errors: ErrGone.
func (p *Processes) Ask(ctx context.Context, question []byte) ([]byte, error) {
	init, err := p.client()
	if err != nil {
		return nil, err
	}
	answer, err := init.Ask(ctx, question)
	return answer, initFailure(err)
}
