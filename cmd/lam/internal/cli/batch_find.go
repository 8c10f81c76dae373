package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/cmd/lam/internal/catalog"
	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/job"
)

// findBatch finds the user's batch jobs; with a directory, only those in it.
func findBatch(a *App, only string) *catalog.Survey {
	var dirs []string
	for _, dir := range []string{cmp.Or(only, ".lam"), a.Env.Get("LAM_BATCH_DIR")} {
		if abs, err := filepath.Abs(dir); err == nil && dir != "" {
			dirs = append(dirs, abs)
		}
	}
	s := catalog.Find(a.Env.Get, func(err error) { a.Note("%v", err) }, dirs...)
	if only != "" {
		only = cmdline.ResolvePath(only)
		s.Jobs = slices.DeleteFunc(s.Jobs, func(j *catalog.Job) bool { return filepath.Dir(j.Dir) != only })
	}
	return s
}

// batchNamed returns the batch job that a word names, or the tasks of that array. It returns none for the number
// of a cluster's job.
func batchNamed(ctx context.Context, a *App, s *catalog.Survey, word string) ([]*catalog.Job, error) {
	jobs, doubt := s.Named(word)
	if len(jobs) == 0 {
		if task := s.Waiting(ctx, word); task != nil {
			jobs = append(jobs, task)
		}
	}
	id, err := job.ParseID(word)
	switch isNumber := err == nil; {
	case len(jobs) == 0 && !isNumber && strings.ContainsAny(word, "_-."):
		return nil, cmdline.Usage("%s", cmdline.NoBatchJob(word))
	case len(jobs) > 0 && isNumber && clusterMayHave(ctx, a, id):
		a.Note("%s is taken for the cluster's job; the batch job is %s", word, jobs[0].Job)
		return nil, nil
	case doubt != nil:
		return nil, cmdline.Usage("%v", doubt)
	}
	return s.Inspect(ctx, jobs), nil
}

// orNoBatchJob words the error of a command that has found neither a batch job nor a cluster.
func orNoBatchJob(word string, err error) error {
	if errors.Is(err, control.ErrNoDaemon) {
		return cmdline.WithExit(apierror.ExitCode(err), fmt.Errorf("%s, and %w for a cluster", cmdline.NoBatchJob(word), control.ErrNoDaemon))
	}
	return err
}

func clusterMayHave(ctx context.Context, a *App, id job.ID) bool {
	c, err := a.Client()
	if err == nil {
		_, err = c.Job(ctx, id)
	}
	if apierror.CodeOf(err) == apierror.NoSuch {
		return slices.ContainsFunc(a.storedJobs(ctx, c), func(j control.Job) bool { return j.Job == id })
	}
	return !noCluster(err)
}

// noCluster reports whether err says that the user has no cluster to ask.
func noCluster(err error) bool {
	return errors.Is(err, control.ErrNoDaemon) || apierror.CodeOf(err) == apierror.Forbidden
}
