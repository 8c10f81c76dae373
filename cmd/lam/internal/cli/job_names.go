package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lampause/lampause/batch"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// jobWord is the argument JOB of a command.
type jobWord struct {
	word string
	dir  string // --lam-dir; "" for all
	// kills says that a bare number names no batch job while a cluster answers: a slip would destroy its work.
	kills bool
}

// withJob calls inBatch or inCluster with the job that a word names. A number means the cluster's job if there is one.
//
// Expected errors: a usage error of the word; those of Client and of the two functions.
func (a *App) withJob(ctx context.Context, w jobWord, inBatch func(cmdline.BatchJob) error, inCluster func(*control.Client, job.ID) error) error {
	ofCluster := a.clusterMayHave
	if w.kills {
		ofCluster = a.clusterAnswers
	}
	found, err := batch.Product{}.Jobs(&a.Invocation, ofCluster).Find(ctx, w.word, w.dir)
	switch {
	case err != nil:
		return err
	case found != nil:
		return inBatch(found)
	}
	return a.withClusterJob(w.word, inCluster)
}

// withClusterJob is withJob for a word that is known to name no batch job.
func (a *App) withClusterJob(word string, do func(*control.Client, job.ID) error) error {
	id, err := jobArg(word)
	if err != nil {
		return err
	}
	c, err := a.Client()
	if err != nil {
		return err
	}
	if err = do(c, id); errors.Is(err, control.ErrNoDaemon) {
		return cmdline.WithExit(apierror.ExitCode(err), fmt.Errorf("%s, and %w for a cluster", cmdline.NoBatchJob(word), control.ErrNoDaemon))
	}
	return err
}

// refuseBatchJob is inBatch of withJob for the commands that serve only a cluster.
func refuseBatchJob(word, advice string) func(cmdline.BatchJob) error {
	return func(cmdline.BatchJob) error {
		return cmdline.Usage("%s is a batch job, and this command is for the jobs of a cluster; %s", word, advice)
	}
}

// jobArg reads the number of a cluster's job from the command line.
func jobArg(text string) (job.ID, error) {
	id, err := job.ParseID(text)
	if err != nil {
		return 0, cmdline.Usage("%v (lam jobs lists them)", err)
	}
	return id, nil
}

// clusterAnswers reports whether a cluster is there, whatever it says of a job.
func (a *App) clusterAnswers(ctx context.Context, id job.ID) bool {
	c, err := a.Client()
	if err == nil {
		_, err = c.Job(ctx, id)
	}
	return !errors.Is(err, control.ErrNoDaemon)
}

// clusterMayHave reports whether the cluster has a job, or fails to say. Its number then names no batch job.
func (a *App) clusterMayHave(ctx context.Context, id job.ID) bool {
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
