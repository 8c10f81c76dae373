package commands

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/job"
)

// Jobs is the share of batch jobs in the commands that also serve a cluster: lam jobs, lam job and lam resume.
type Jobs struct {
	in             *cmdline.Invocation
	clusterMayHave func(context.Context, job.ID) bool
}

// NewJobs returns the user's batch jobs. A number for which clusterMayHave is true names no batch job.
func NewJobs(in *cmdline.Invocation, clusterMayHave func(context.Context, job.ID) bool) Jobs {
	return Jobs{in, clusterMayHave}
}

// List finds the jobs, with a dir only those in it, and asks the batch system about them. It returns
// their number, and a function that prints them.
func (b Jobs) List(ctx context.Context, dir string) (count int, show func(*cmdline.Output) error) {
	s := findBatch(b.in, dir)
	jobs := s.Inspect(ctx, s.Jobs)
	return len(jobs), func(out *cmdline.Output) error { return showBatchJobs(out, jobs) }
}

// Describe prints the job that a word names, or the tasks of that array. With a dir, it looks only there.
func (b Jobs) Describe(ctx context.Context, word, dir string) (found bool, err error) {
	jobs, err := b.findNamed(ctx, findBatch(b.in, dir), word)
	switch {
	case err != nil || len(jobs) == 0:
		return false, err
	case len(jobs) == 1:
		return true, describeBatchJob(&b.in.Output, jobs[0])
	}
	return true, showBatchJobs(&b.in.Output, jobs)
}

// findBatch finds the user's batch jobs; with a directory, only those in it.
func findBatch(in *cmdline.Invocation, only string) *catalog.Survey {
	var dirs []string
	for _, dir := range []string{cmp.Or(only, ".lam"), in.Env.Get("LAM_BATCH_DIR")} {
		if abs, err := filepath.Abs(dir); err == nil && dir != "" {
			dirs = append(dirs, abs)
		}
	}
	s := catalog.Find(in.Env.Get, func(err error) { in.Note("%v", err) }, dirs...)
	if only != "" {
		only = cmdline.ResolvePath(only)
		s.Jobs = slices.DeleteFunc(s.Jobs, func(j *catalog.Job) bool { return filepath.Dir(j.Dir) != only })
	}
	return s
}

// findNamed returns the batch job that a word names, or the tasks of that array. It returns none for the number
// of a cluster's job.
func (b Jobs) findNamed(ctx context.Context, s *catalog.Survey, word string) ([]*catalog.Job, error) {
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
	case len(jobs) > 0 && isNumber && b.clusterMayHave(ctx, id):
		b.in.Note("%s is taken for the cluster's job; the batch job is %s", word, jobs[0].Job)
		return nil, nil
	case doubt != nil:
		return nil, cmdline.Usage("%v", doubt)
	}
	return s.Inspect(ctx, jobs), nil
}
