package carry

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
)

// find finds the step of the call, and waits until nobody else runs it.
func (c *starter) find(ctx context.Context) (*ledger.Step, error) {
	j, err := system.AwaitJob(ctx, c.System, c.Say)
	if err == nil {
		err = c.checkInherited(j)
	}
	if err == nil {
		j, err = ledger.Resolve(ctx, c.Dir, j, c.System, c.Say)
	}
	if err != nil {
		return nil, err
	}
	if len(c.Outputs) > 0 {
		j.Outputs = c.allOutputs(j.Outputs)
	}
	l, err := ledger.Open(ctx, c.Dir, j)
	if err != nil {
		return nil, err
	}
	if j.First || j.Sweeps {
		if err := ledger.Sweep(ctx, c.Dir, c.System); err != nil {
			c.Say("what jobs that are over left in " + c.Dir + " stays: " + err.Error())
		}
	}
	into, err := streams.OwnFile(c.Stdio[1], j.Outputs)
	if err != nil {
		return nil, err
	}
	call, into := c.space.FirstCall(l, c.Name, into)
	claim := func(ctx context.Context, name string) (*ledger.Step, error) {
		return l.Claim(ctx, name, call, into, func(where string) { c.Say("waiting: the program still runs " + where) })
	}
	s, err := claim(ctx, c.Name)
	if err == nil && j.ID == "" && c.Name == "" && c.Shell != nil && c.JobList != nil {
		c.series = &series{jobs: c.JobList, script: c.Shell, into: into, say: c.Say}
		return c.series.claim(ctx, s, claim)
	}
	if err == nil && len(s.Beside) > 0 {
		c.Say(fmt.Sprintf("%s writes to %s as well: after another run of the job, lines may be missing there or be there twice (give each a file, or write >>)", strings.Join(s.Beside, ", "), into))
	}
	return s, err
}

// allOutputs adds the batch system's files to Outputs. A script that redirects itself repeats its first lines there.
func (c *starter) allOutputs(ofSystem []system.Output) []system.Output {
	all := system.Job{Outputs: slices.Clone(c.Outputs)}
	for _, o := range ofSystem {
		if info, err := os.Stat(o.Path); c.Script == nil && err == nil && info.Mode().IsRegular() && !all.IsOutput(info) {
			all.Outputs = append(all.Outputs, system.Output{Path: host.Resolved(o.Path), Appends: o.Appends})
		}
	}
	return all.Outputs
}
