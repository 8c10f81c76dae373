// Package slurm is the system.Scheduler of Slurm, and the system.System of its jobs. A job gets its next run by
// scontrol requeue. Its hosts depend on the options of its steps, and are left to package slurmjob.
package slurm

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// Scheduler implements system.Scheduler. It remembers the clusters that one system.Client has asked.
type Scheduler struct{ clusters map[string]*cluster }

// Traits implements system.Scheduler.
func (*Scheduler) Traits() system.Traits {
	return system.Traits{
		Kind: system.KindSlurm, Submit: "sbatch", Sign: "scontrol", Informs: "-V --version --usage", Help: "-h --help", Presets: "SBATCH_", DryRun: "--test-only",
	}
}

// SearchPath implements system.Scheduler.
func (*Scheduler) SearchPath(c *system.Client) string { return c.Getenv("PATH") }

// Query implements system.Scheduler.
func (*Scheduler) Query(ctx context.Context, c *system.Client, id system.Identity) (system.Status, error) {
	return ClientOf(c).query(ctx, id)
}

// Cancel implements system.Scheduler. The number of an array stands for all its tasks.
func (*Scheduler) Cancel(ctx context.Context, client *system.Client, id system.Identity) error {
	c := ClientOf(client)
	_, err := c.Run(ctx, c.clientEnv(), system.Locate("scancel", c.Getenv), append(slices.Clip(c.cluster(ctx, id.Cluster).options), id.Number)...)
	return err
}

// JobVariables implements system.Scheduler. Slurm does not show variables.
func (*Scheduler) JobVariables(context.Context, *system.Client, string) (map[system.Identity]string, error) {
	return map[system.Identity]string{}, nil
}

var acceptedLine = regexp.MustCompile(`(?m)^(?:Submitted batch job )?(\d+)(?:(?:;| on cluster )(\S+))?\n`)

// Accepted implements system.Scheduler.
func (*Scheduler) Accepted(ctx context.Context, c *system.Client, output, task string) (a system.Accepted) {
	if m := acceptedLine.FindStringSubmatch(output); m != nil {
		a.Number = strings.TrimSuffix(m[1]+"_"+task, "_")
		a.Name, a.Identity, a.Err = ClientOf(c).identifyNew(ctx, a.Number, m[2])
	}
	return a
}
