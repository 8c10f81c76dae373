package system

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
)

func TestPolledLimit(t *testing.T) {
	const mb, polls = 1 << 20, "JobAcctGatherParams     = OverMemoryKill\n"
	slurm := func(config, variables string) System {
		env := map[string]string{}
		for v := range strings.FieldsSeq(variables) {
			key, value, _ := strings.Cut(v, "=")
			env["SLURM_"+key] = value
		}
		return &Slurm{Client: &Client{getenv: func(key string) string { return env[key] }, run: func(context.Context, []string, string, ...string) (string, error) {
			if config == "" {
				return "", errors.New("no answer")
			}
			return config, nil
		}}}
	}
	underPBS := func(attributes string) System {
		return &pbs{detected: detected{described: &described{Client: &Client{
			getenv: func(string) string { return "" },
			run: func(context.Context, []string, string, ...string) (string, error) {
				return "    job_state = R\n" + attributes, nil
			},
		}}}}
	}
	for name, c := range map[string]struct {
		system System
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
		"PBS without a limit": {system: underPBS("")},
		"PBS":                 {system: underPBS("    Resource_List.mem = 1gb\n    Resource_List.vmem = 2048mb\n"), want: job.PolledLimit{Resident: 1024 * mb, Virtual: 2048 * mb}, warns: true},
		"Grid Engine": {
			system: &gridEngine{config: map[string]string{"h_vmem": "2G", "s_vmem": "INFINITY", "h_rss": "1g"}},
			want:   job.PolledLimit{Resident: 1e9, Virtual: 2048 * mb},
		},
	} {
		warned := false
		got := PolledLimit(t.Context(), c.system, func(string) { warned = true })
		if got.Root = 0; got != c.want || warned != c.warns {
			t.Errorf("%s: %+v, want %+v; warned: %v", name, got, c.want, warned)
		}
	}
}
