package solo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/checkpoint"
	"github.com/lampause/lampause/engine/trial"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
)

// checkImage refuses the image that was just written if a restart would. A refused image is removed, so
// that the previous one is the newest again.
func (c *Checkpoint) checkImage(ctx context.Context, pod *pause.Pod, d *image.JobDir, w *job.Written, extra Outsiders) error {
	var notes []string
	err := c.checker.Check(ctx, checkpoint.Candidate{
		Writer: pod, Images: d, Epoch: c.Epoch, Urgent: c.urgent(extra),
		Accept: func(r *image.Reader) error {
			notes = nodeBound(r.Manifest(), c.own, extra.durable)
			_, err := coveredBy(r.Manifest().PMI)
			return errors.Join(err, r.BelongsTo(os.Geteuid()))
		},
	})
	if err == nil && c.Preflight {
		err = trial.Run(ctx, trial.Request{Command: []string{"proc", trial.Command}, Image: w.Dir, Own: c.own, Polled: extra.polled})
		if c.Rebuilt = err == nil; errors.Is(err, trial.ErrSkipped) {
			notes, err = append(notes, err.Error()), nil
		}
	}
	if err != nil {
		return errors.Join(err, d.Remove(c.Epoch))
	}
	c.Notes = append(c.Notes, notes...)
	return nil
}

// urgent reports whether the checkpoint races the end of its batch job.
func (c *Checkpoint) urgent(extra Outsiders) bool { return c.Kill && extra.unattended }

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
	return !checkpoint.Transient(err) && !errors.Is(err, unix.ESRCH) && !errors.Is(err, kernel.ErrGone) && !errors.Is(err, os.ErrNotExist)
}
