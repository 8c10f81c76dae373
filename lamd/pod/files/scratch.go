package files

import (
	"fmt"
	"time"

	"github.com/lampause/lampause/internal/scratchdir"
	"github.com/lampause/lampause/internal/state/scratch"
	"github.com/lampause/lampause/job"
)

// ScratchScope returns the scratch space of a pod on this node. If a file server hangs, that lacks the
// directories that the job's variables name.
func ScratchScope(spec *job.Spec) (s scratchdir.Scope) {
	found := make(chan scratchdir.Scope, 1)
	go func() { found <- scratchdir.Find(spec.Env, "", spec.FilesDirs...) }()
	select {
	case s = <-found:
	case <-time.After(2 * time.Second):
	}
	s.Private = "/dev/shm"
	return s
}

// TrackScratch returns the tracker of the pod's node-local files.
func (f *Files) TrackScratch(s scratchdir.Scope) *scratch.Tracker {
	spec := f.cfg.Spec
	return &scratch.Tracker{Scope: s, Owner: fmt.Sprint(spec.Dir, spec.Argv), Exempt: spec.FilesExempt, Journal: &f.driver}
}
