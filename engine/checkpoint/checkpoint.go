// Package checkpoint holds what a checkpoint promises, for a cluster and for a single program alike: what its
// image contains, that it can be restored, and which refusals are worth another try. The caller takes the
// steps of pause.Pod, as a cluster has barriers between them.
package checkpoint

import (
	"errors"

	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/socket"
)

// NewPod completes cfg and returns its pod. An unattended pod belongs to a job, which takes many checkpoints and is
// restarted without its user, who could bring temporary files along or decide about connections to local services.
func NewPod(cfg pause.Config, files journal.Config, unattended bool) *pause.Pod {
	cfg.Removed, cfg.KeepInputs = journal.Removed, true
	cfg.HiddenLinks = func(open string) uint64 { return journal.CountLinks(files, open) }
	cfg.Whole, cfg.Servers = unattended, unattended
	cfg.NoTracking = !unattended // a single checkpoint gains nothing, and would clear the marks of a job
	return pause.New(cfg)
}

// Writers converts the result of pause.Pod.Writers for the journal.
func Writers(open []pause.Writer, err error) ([]witness.Writer, error) {
	writers := make([]witness.Writer, len(open))
	for i, w := range open {
		writers[i] = witness.Writer(w)
	}
	return writers, err
}

// Transient reports whether err is a refusal after which another try may succeed.
func Transient(err error) bool {
	if no, ok := errors.AsType[*pause.Refusal](err); ok {
		return no.Retry
	}
	flow, ok := errors.AsType[*socket.Refusal](err)
	return ok && flow.Retry()
}
