package engine

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/lampause/lampause/engine/checkpoint"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/trial"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// Check refuses the image that Write has stored if Restore would, on whatever node. accept checks the extra.
//
// Expected errors: *pause.Refusal, which may come with podapi.ErrRetry; ctx's.
func (e *Engine) Check(ctx context.Context, epoch job.Epoch, accept func(extra []byte) error) error {
	return markRetry(e.checker.Check(ctx, checkpoint.Candidate{
		Writer: e.pod, Images: e.imagesOf(epoch), Epoch: epoch, Pod: e.cfg.Pod.Placement.Pod,
		Accept: func(r *image.Reader) error {
			from := sources{ranks: *e.ranks.Load(), manifest: r.Manifest()}
			return errors.Join(accept(r.Manifest().PMI), from.check(ctx))
		},
	}))
}

// Trial rebuilds the image in dir beside the ranks, which see their owner as uid and gid, under a polled limit of
// memory. hosted is the pod's address in the hosts' network, and invalid in any other.
//
// Expected errors: those of trial.Run.
func Trial(ctx context.Context, dir string, uid, gid int, l job.PolledLimit, hosted netip.Addr) error {
	return trial.Run(ctx, trial.Request{
		Command: []string{trial.Command}, Image: dir, Own: []string{private}, Polled: l, Pod: &sandbox.Owner{UID: uid, GID: gid}, Hosted: hosted,
	})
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
