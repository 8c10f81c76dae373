package slurmjob

import (
	"strings"
	"testing"
)

func TestNeedlessOptions(t *testing.T) {
	c, err := ParseSrun(strings.Fields("-n2 --gres=gpu:1 -p main --of-a-plugin=on --pty --container=x --x11 --cpu-freq=high a"))
	if got := strings.Join(c.Words(needless), " "); err != nil || got != "--gres=gpu:1 --of-a-plugin=on --x11" {
		t.Errorf("dropped %q: %v", got, err)
	}
}

func TestDevicesOnlyWarn(t *testing.T) {
	tasks := &Tasks{command: Command{Program: []string{"a"}}, args: []string{"-n2", "--gpu-bind=closest"}}
	env := "SLURM_JOB_NODELIST=n1 SLURM_JOB_CPUS_PER_NODE=4 SLURM_GPUS_PER_TASK=1 SLURM_TRES_PER_TASK=gres/gpu=1,cpu=2"
	if err := tasks.plan(strings.Fields(env)); err != nil {
		t.Fatal(err)
	}
	if o := tasks.options; o.CPUsPerTask != 2 || len(o.Warnings) != 3 {
		t.Errorf("%d CPUs for each task, warnings %q; want 2, and one for each request", o.CPUsPerTask, o.Warnings)
	}
}
