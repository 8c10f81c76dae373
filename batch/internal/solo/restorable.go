package solo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/trial"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/socket"
)

// write stores the image, unless a restart would refuse it. A refused image is removed, so that the previous one is the
// newest again.
func (c *Checkpoint) write(ctx context.Context, s *engine.Session, d *image.JobDir, o image.Options, allotted []int) (*job.Written, error) {
	var missing []string
	o.Last = c.Kill
	img := engine.Image{Dir: d, Options: o, Extra: pause.Extra{CPUs: allotted}, Urgent: c.Kill && c.batch}
	img.Accept = func(r *image.Reader) error {
		missing = nodeBound(r.Manifest(), c.own, c.durable)
		_, err := coveredBy(r.Manifest().PMI)
		return errors.Join(err, r.BelongsTo(os.Geteuid()))
	}
	if c.state != nil {
		img.Extra.PMI = c.state()
	}
	if c.Preflight {
		img.Trial = &trial.Request{Command: []string{"proc", trial.Command}, Own: c.own, Polled: c.polled}
	}
	begin := time.Now()
	w, err := s.Write(ctx, img)
	c.StallMS += ms(s.Stood())
	if w == nil {
		c.WriteMS = msSince(begin)
		return nil, err
	}
	if c.WriteMS = ms(w.Took); err != nil {
		return nil, errors.Join(err, d.Remove(c.Epoch))
	}
	c.Rebuilt, c.Notes = w.Tried, slices.Concat(c.Notes, w.Stay.Notes, missing)
	for _, o := range w.Outside {
		c.Notes = append(c.Notes, socket.ResetWarning(strings.TrimSuffix(o.To.String(), ":0")))
	}
	return &w.Written, nil
}

// nodeBound warns of files in temporary directories that a restart needs and that the image lacks.
func nodeBound(m *image.Manifest, own, durable []string) []string {
	const named = 3
	var paths []string
	for _, at := range m.Places {
		if at.Mode&unix.S_IFMT == unix.S_IFREG && !at.Stored() && (job.Within(at.Path, own) || !job.Within(at.Path, durable)) {
			paths = append(paths, at.Path)
		}
	}
	if len(paths) == 0 {
		return nil
	}
	if len(paths) > named {
		paths = append(paths[:named], "and more")
	}
	return []string{fmt.Sprintf("not in the checkpoint, which holds up to %s of such temporary files: %s; copy them before a restart on another machine",
		job.SizeText(image.SpareLimit), strings.Join(paths, ", "))}
}

// lasting reports whether the next checkpoint would fail like the one that returned err. It would not if a
// process has merely ended meanwhile.
func lasting(err error) bool {
	return !engine.Transient(err) && !errors.Is(err, unix.ESRCH) && !errors.Is(err, kernel.ErrGone) && !errors.Is(err, os.ErrNotExist)
}
