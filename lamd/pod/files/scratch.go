package files

import (
	"fmt"
	"time"

	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/scratch"
)

// ScratchScope returns the scratch space of a pod on this node, and creates the job's $TMPDIR if the node lacks it.
// If a file server hangs, the result lacks the directories that the job's variables name.
func ScratchScope(spec *job.Spec) (s scratchdir.Scope) {
	found := make(chan scratchdir.Scope, 1)
	go func() { found <- findScope(spec) }()
	select {
	case s = <-found:
	case <-time.After(2 * time.Second):
	}
	s.Private = "/dev/shm"
	return s
}

func findScope(spec *job.Spec) scratchdir.Scope {
	standIn := scratchdir.MakeTemp(scratchdir.ChosenTemp(spec.Env))
	s := scratchdir.Find(spec.Env, "", spec.FilesDirs...)
	if standIn != "" {
		s.UseStandIn(standIn)
	} else if !spec.Undoes() || len(spec.FilesDirs) == 0 {
		s.StoreTempWhole(spec.Dir)
	}
	return s
}

// TrackScratch returns the tracker of the pod's node-local files.
func (f *Files) TrackScratch(s scratchdir.Scope) *scratch.Tracker {
	spec := f.cfg.Spec
	return &scratch.Tracker{Scope: s, Owner: fmt.Sprint(spec.Dir, spec.Argv), Exempt: spec.FilesExempt, Journal: &f.driver}
}
