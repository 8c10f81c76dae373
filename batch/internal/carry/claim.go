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
	"github.com/lampause/lampause/batch/internal/workspace"
)

// find finds the step of the call, and waits until nobody else runs it.
func (cfg *Config) find(ctx context.Context, space *workspace.Space) (*ledger.Step, error) {
	j, err := system.AwaitJob(ctx, cfg.System, cfg.Say)
	if err == nil {
		err = cfg.checkInherited(j)
	}
	if err == nil {
		j, err = ledger.Resolve(ctx, cfg.Dir, j, cfg.System, cfg.Say)
	}
	if err != nil {
		return nil, err
	}
	if len(cfg.Outputs) > 0 {
		j.Outputs = cfg.allOutputs(j.Outputs)
	}
	l, err := ledger.Open(ctx, cfg.Dir, j)
	if err != nil {
		return nil, err
	}
	if j.First || j.Sweeps {
		if err := ledger.Sweep(ctx, cfg.Dir, cfg.System); err != nil {
			cfg.Say("what jobs that are over left in " + cfg.Dir + " stays: " + err.Error())
		}
	}
	into, err := streams.OwnFile(cfg.Stdio[1], j.Outputs)
	if err != nil {
		return nil, err
	}
	call, into := space.FirstCall(l, cfg.Name, into)
	s, err := l.Claim(ctx, cfg.Name, call, into, func(where string) {
		cfg.Say("waiting: the program still runs " + where)
	})
	if err == nil && len(s.Beside) > 0 {
		cfg.Say(fmt.Sprintf("%s writes to %s as well: after another run of the job, lines may be missing there or be there twice (give each a file, or write >>)", strings.Join(s.Beside, ", "), into))
	}
	return s, err
}

// allOutputs adds the batch system's files to Outputs. A script that redirects itself repeats its first lines there.
func (cfg *Config) allOutputs(ofSystem []system.Output) []system.Output {
	all := system.Job{Outputs: slices.Clone(cfg.Outputs)}
	for _, o := range ofSystem {
		if info, err := os.Stat(o.Path); cfg.Script == nil && err == nil && info.Mode().IsRegular() && !all.IsOutput(info) {
			all.Outputs = append(all.Outputs, system.Output{Path: host.Resolved(o.Path), Appends: o.Appends})
		}
	}
	return all.Outputs
}
