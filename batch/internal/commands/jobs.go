package commands

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

// Jobs is the share of batch jobs in the commands that also serve a cluster.
type Jobs struct {
	in             *cmdline.Invocation
	clusterMayHave func(context.Context, job.ID) bool
}

// NewJobs returns the user's batch jobs. A number for which clusterMayHave is true names no batch job.
func NewJobs(in *cmdline.Invocation, clusterMayHave func(context.Context, job.ID) bool) Jobs {
	return Jobs{in, clusterMayHave}
}

// List finds the jobs, with a dir only those in it, and asks the batch system about them. It returns
// their number, what they have set aside, and a function that prints them.
func (b Jobs) List(ctx context.Context, dir string) (count int, items []aside.Item, show func(*cmdline.Output) error) {
	s := findBatch(b.in, dir)
	jobs := s.Inspect(ctx, s.Jobs)
	return len(jobs), setAsideBy(jobs), func(out *cmdline.Output) error { return showBatchJobs(out, jobs) }
}

func setAsideBy(jobs []*catalog.Job) (items []aside.Item) {
	for _, j := range jobs {
		items = append(items, j.SetAside...)
	}
	return items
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

// Find returns the batch job that a word names, or the tasks of that array; with a dir, it looks only there. It
// returns nil for a word that may name a cluster's job.
//
// Expected errors: a usage error.
func (b Jobs) Find(ctx context.Context, word, dir string) (found cmdline.BatchJob, err error) {
	n, err := b.find(ctx, word, dir)
	if n != nil {
		found = n
	}
	return found, err
}

func (b Jobs) find(ctx context.Context, word, dir string) (n *named, err error) {
	s := findBatch(b.in, dir)
	jobs, doubt := s.Named(word)
	if len(jobs) == 0 {
		if task := s.Waiting(ctx, word); task != nil {
			jobs = append(jobs, task)
		}
	}
	id, notNumber := job.ParseID(word)
	switch {
	case len(jobs) > 0 && notNumber == nil && b.clusterMayHave(ctx, id):
		b.in.Note("%s is taken for the cluster's job; the batch job is %s", word, catalog.FullName(jobs[0], word))
	case doubt != nil:
		err = cmdline.Usage("%v", doubt)
	default:
		if jobs = s.Inspect(ctx, jobs); len(jobs) > 0 {
			n = &named{b.in, s, word, jobs}
		} else if notNumber != nil && strings.ContainsAny(word, "_-.[") {
			err = cmdline.Usage("%s", cmdline.NoBatchJob(word))
		}
	}
	return n, err
}
