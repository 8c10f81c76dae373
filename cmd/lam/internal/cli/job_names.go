package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/job"
)

// orNoBatchJob words the error of a command that has found neither a batch job nor a cluster.
func orNoBatchJob(word string, err error) error {
	if errors.Is(err, control.ErrNoDaemon) {
		return cmdline.WithExit(apierror.ExitCode(err), fmt.Errorf("%s, and %w for a cluster", cmdline.NoBatchJob(word), control.ErrNoDaemon))
	}
	return err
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
