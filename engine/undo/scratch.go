package undo

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/journal/witness"
)

// WithImages returns a witness for Open that knows on which file system the job's images take room.
func WithImages(ask Witness, dir string) Witness {
	return func(ctx context.Context, o witness.Order) (witness.Answer, error) {
		var st unix.Stat_t
		if unix.Stat(dir, &st) == nil {
			o.ImageDevice = st.Dev
		}
		return ask(ctx, o)
	}
}

// WithScratch returns a witness for Open that also records the job's scratch files, unless scope is nil.
func WithScratch(ask Witness, scope *scratchdir.Scope) Witness {
	return func(ctx context.Context, o witness.Order) (witness.Answer, error) {
		o.Scope = scope
		return ask(ctx, o)
	}
}

// CreatedScratch implements scratch.Journal.
func (d *Driver) CreatedScratch(ctx context.Context) ([]string, error) {
	a, err := d.ask(ctx, witness.Order{Op: witness.Scratch})
	if errors.Is(err, witness.ErrNone) {
		return nil, nil
	}
	return a.Scratch.Decode(), err
}

// ResetScratch implements scratch.Journal.
func (d *Driver) ResetScratch(ctx context.Context, names []string) error {
	return d.tell(ctx, witness.Order{Op: witness.Scratch, Scratch: scratchdir.Encode(names)})
}

// ChangedScratch implements scratch.Journal.
func (d *Driver) ChangedScratch(path string) bool { return d.back.Load() && (*d.scratch.Load())[path] }

func setOf(paths scratchdir.Paths) *map[string]bool {
	set := map[string]bool{}
	for _, path := range paths {
		set[string(path)] = true
	}
	return &set
}
