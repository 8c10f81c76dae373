package oom

import (
	"errors"
	"os"
	"os/exec"
	"testing"
	"testing/fstest"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

func TestCheckGroup(t *testing.T) {
	for set, want := range map[string]error{"other": nil, "job": ErrGroup, "job/step": ErrGroup} {
		root := fstest.MapFS{
			"proc/self/mountinfo":                     {Data: []byte("41 31 0:38 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n")},
			"proc/self/cgroup":                        {Data: []byte("0::/job/step\n")},
			"sys/fs/cgroup/job/step/memory.oom.group": {Data: []byte("0\n")},
		}
		root["sys/fs/cgroup/"+set+"/memory.oom.group"] = &fstest.MapFile{Data: []byte("1\n")}
		if err := CheckGroup(root); !errors.Is(err, want) {
			t.Errorf("set in %s: %v", set, err)
		}
	}
}

func TestOnlyMarkedOutsideOfBatchJobs(t *testing.T) {
	for id, marked := range map[string]bool{"": true, "7": false} {
		t.Setenv("SLURM_JOB_ID", id)
		cmd := exec.CommandContext(t.Context(), "sleep", "60")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		MarkExpendable(cmd.Process.Pid)
		if got, err := os.ReadFile(procfs.Path(cmd.Process.Pid, "oom_score_adj")); err != nil || (string(got) == "1000\n") != marked {
			t.Errorf("job %q: %q, %v", id, got, err)
		}
		_, _ = cmd.Process.Kill(), cmd.Wait()
	}
}
