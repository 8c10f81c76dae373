package slurm

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
)

func TestPolledLimit(t *testing.T) {
	const mb, polls = 1 << 20, "JobAcctGatherParams     = OverMemoryKill\n"
	slurm := func(config, variables string) system.System {
		env := map[string]string{}
		for v := range strings.FieldsSeq(variables) {
			key, value, _ := strings.Cut(v, "=")
			env["SLURM_"+key] = value
		}
		return fakeJob(func(key string) string { return env[key] }, func(context.Context, string, []string, string, ...string) (string, error) {
			if config == "" {
				return "", errors.New("no answer")
			}
			return config, nil
		})
	}
	for name, c := range map[string]struct {
		system system.System
		want   job.PolledLimit
		warns  bool
	}{
		"no polling":     {system: slurm("JobAcctGatherParams     = (null)\n", "MEM_PER_NODE=600")},
		"for each node":  {system: slurm(polls, "MEM_PER_NODE=600"), want: job.PolledLimit{Resident: 600 * mb}},
		"for each CPU":   {system: slurm(polls, "MEM_PER_CPU=100 CPUS_ON_NODE=8 JOB_CPUS_PER_NODE=8(x2),3"), want: job.PolledLimit{Resident: 300 * mb}},
		"the whole node": {system: slurm(polls, "MEM_PER_NODE=0"), want: job.PolledLimit{Resident: 1}},
		"no answer":      {system: slurm("", "MEM_PER_NODE=600"), want: job.PolledLimit{Resident: 600 * mb}},
		"PSS and virtual": {
			system: slurm("JobAcctGatherParams = UsePss,OverMemoryKill\nVSizeFactor = 150 percent\n", "MEM_PER_NODE=1000"),
			want:   job.PolledLimit{Resident: 1000 * mb, Virtual: 1500 * mb, Proportional: true}, warns: true,
		},
	} {
		warned := false
		got := system.PolledLimit(t.Context(), c.system, func(string) { warned = true })
		if got.Root = 0; got != c.want || warned != c.warns {
			t.Errorf("%s: %+v, want %+v; warned: %v", name, got, c.want, warned)
		}
	}
}
