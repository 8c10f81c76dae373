package control

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"

	"github.com/lampause/lampause/job"
)

// A shared directory is one that all nodes see, such as one of NFS or Lustre. It holds
// checkpoints of one job, which any cluster can restart. Its path is absolute.

// Shared names a checkpoint in a shared directory.
type Shared struct {
	Dir   string    `json:"dir"`
	Epoch job.Epoch `json:"epoch,omitempty"` // 0 is the newest

	NoSpare    string         `json:"no_spare,omitempty"`    // replaces that of the job, unless it is empty
	OnConflict job.OnConflict `json:"on_conflict,omitempty"` // "" means ConflictRefuse

	BatchJob    string `json:"batch_job,omitempty"`    // replaces that of the job's Spec
	OldPrograms string `json:"old_programs,omitempty"` // directories with earlier builds of lampause, separated by colons
	FilesExempt string `json:"files_exempt,omitempty"` // patterns beyond the job's own, separated by NUL
}

// CheckpointTo is Checkpoint, and returns once the epoch is whole and durable in the shared
// directory dir, too, which is made if it is missing. The job runs on, whatever comes of it.
//
// Expected errors: *apierror.Error, naming node and cause; dir then has what it had.
func (c *Client) CheckpointTo(ctx context.Context, id job.ID, dir string) (done Checkpointed, err error) {
	err = acrossLeaders(ctx, func() (err error) {
		done, err = c.store(ctx, id, "/checkpoint?", dir)
		return err
	})
	return done, err
}

// VacateTo is CheckpointTo, and ends the job then, with job.ExitCheckpoint.
//
// Expected errors: as CheckpointTo; the job runs on, unless the cluster has stopped answering.
func (c *Client) VacateTo(ctx context.Context, id job.ID, dir string) (done Checkpointed, err error) {
	verb := "/vacate?"
	err = acrossLeaders(ctx, func() (err error) {
		done, err = c.store(ctx, id, verb, dir)
		verb = "/vacate?again=1&"
		return err
	})
	return done, err
}

func (c *Client) store(ctx context.Context, id job.ID, verb, dir string) (Checkpointed, error) {
	var done Checkpointed
	if err := os.MkdirAll(dir, 0o700); err != nil { // no node makes it: it may lack the file system
		return done, fmt.Errorf("directory for checkpoints: %w", err)
	}
	err := c.call(ctx, request{method: http.MethodPost, path: jobPath(id, verb+"to="+url.QueryEscape(dir))}, &done)
	return done, err
}

// RestartFrom starts a job from a shared directory, wherever it ran before. The answer has the
// job's number in this cluster.
//
// Expected errors: *apierror.Error.
func (c *Client) RestartFrom(ctx context.Context, from Shared) (s Submitted, err error) {
	err = c.call(ctx, request{method: http.MethodPost, path: "/v1/restart", in: from}, &s)
	return s, err
}

// DeclareLost tells the leader that a node will not answer again. A later leader has to be told again.
//
// Expected errors: *apierror.Error; ErrNoDaemon.
func (c *Client) DeclareLost(ctx context.Context, node job.NodeID) error {
	return c.command(ctx, "/v1/nodes/"+url.PathEscape(string(node))+"/lost", nil)
}

// Release lets other clusters restart soon what is in shared directories: this one is about
// to be halted. A job that runs on is found there again some seconds later.
//
// Expected errors: *apierror.Error; ErrNoDaemon.
func (c *Client) Release(ctx context.Context) error {
	return c.command(ctx, "/v1/release", nil)
}
