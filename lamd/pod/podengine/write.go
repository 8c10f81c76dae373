package podengine

import (
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/trial"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
)

// Contents is what the supervisor adds to an image.
type Contents struct {
	Extra  []byte // its own state at the epoch
	Counts []image.StdioCount
	Accept func(extra []byte) error // checks Extra as a restore would

	// Trial, unless nil, has the ranks rebuilt on trial. It needs only Pod and Hosted.
	Trial *trial.Request
}

// Write stores the image that q asks for, and refuses it if Restore would, on whatever node. It runs concurrently with
// the ranks, and stops early when ctx ends.
//
// Expected errors: those of engine.Session.Write, which may come with podapi.ErrRetry.
func (e *Engine) Write(ctx context.Context, q podapi.PhaseRequest, c Contents) (job.Written, error) {
	img := engine.Image{
		Dir: e.images, Options: image.Options{Direct: true, Replicated: q.Replicated}, Extra: pause.Extra{Stdio: c.Counts, PMI: c.Extra}, Trial: c.Trial,
		Accept: func(r *image.Reader) error {
			from := sources{ranks: *e.ranks.Load(), manifest: r.Manifest()}
			return errors.Join(c.Accept(r.Manifest().PMI), from.check(ctx))
		},
	}
	if t := c.Trial; t != nil {
		t.Command, t.Own, t.Polled = []string{trial.Command}, []string{private}, e.cfg.Pod.Polled
	}
	if room := q.Common; room != nil {
		if img.Options.Last = room.Last; !room.Last { // no program needs the room that a failed attempt would take
			img.Options.Own, img.Options.Others = e.bytes, room.Memory-e.bytes
		}
	}
	live := e.live
	w, err := e.session.Write(ctx, img)
	if _, ofDisk := errors.AsType[*image.DiskError](e.images.Explain(err)); ofDisk && live && w == nil {
		w, err = e.writeInMemory(ctx, q.Epoch, img, err)
	}
	switch {
	case err == nil:
		return w.Written, nil
	case w != nil: // it is written, so the disk is not to blame
	case q.Common != nil:
		err = e.images.ExplainFull(err, "") // the client knows its option
	default:
		err = e.images.Explain(err)
	}
	return job.Written{}, markRetry(err)
}

// check asks for every descriptor that a restore would ask for.
func (s *sources) check(ctx context.Context) error {
	for i := range s.manifest.Descriptions {
		if d := &s.manifest.Descriptions[i]; d.Kind == image.FDExternal || d.Kind == image.FDTTY {
			if _, err := s.Descriptor(ctx, i+1, d); err != nil {
				return fmt.Errorf("%s%s: %w", d.Path, d.External, err)
			}
		}
	}
	return nil
}
