package carry

import (
	"context"
	"errors"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/image"
)

// errNotBefore says why nothing of a program can be stored once its outputs are out of reach.
var errNotBefore = errors.New("there was no checkpoint of the program before, so that nobody knows where its output stood")

// adopt stores a checkpoint with the output marks of the previous checkpoint.
//
// Expected errors: errNotBefore; those of store and of the file system. What was stored stays.
func adopt(ctx context.Context, s *ledger.Step, store func(context.Context, *image.JobDir, string) (Saved, error)) error {
	before, err := s.Newest()
	if err == nil && len(before) == 0 {
		err = errNotBefore
	}
	if err == nil {
		err = s.Keep(ledger.Kept) // a cluster leaves only the previous checkpoint, usable or not
	}
	if err != nil {
		return err
	}
	images, err := s.Images()
	if err != nil {
		return err
	}
	m := s.Record.Marks[before[0]]
	got, err := store(ctx, images, m.Printed)
	if err = errors.Join(err, images.Close()); err != nil || got.Epoch <= before[0] {
		return err
	}
	m.Bytes, m.Last = got.Bytes, false
	s.Record.Marks[got.Epoch], s.Record.Rescued = m, 0
	return errors.Join(s.Save(), s.Keep(ledger.Kept))
}

// Adopt stores the newest checkpoint of a program for its step, in a directory that Around.Step
// named, when the process that carried it is lost. store is that of Remains.
//
// Expected errors: those of store and of the file system; one when nothing was stored before.
func Adopt(ctx context.Context, step string, store func(ctx context.Context, images *image.JobDir, printed string) (Saved, error)) error {
	s, err := ledger.ReadStep(step)
	if err != nil {
		return err
	}
	return adopt(ctx, s, store)
}
