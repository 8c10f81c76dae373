package scratchdir

import (
	"os"
	"strings"
	"testing"
)

func TestSharedDirectoryIsNotPerJob(t *testing.T) {
	top := resolve(t.TempDir())
	for name, want := range map[string]bool{
		"u12345": false, "run1": false, "tmp": false, "471100": false,
		"471100.2.all.q": true, "tmp.a8Xk2LpQ0z": true,
	} {
		dir := top + "/" + name
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		s := Find([]string{"USER=u12345", "JOB_ID=471100", "SGE_TASK_ID=2", "TMPDIR=" + dir}, dir)
		if got := len(s.PerJob) > 0; got != want {
			t.Errorf("%s belongs to the job: %v, want %v", name, got, want)
		}
	}
}

func TestDirectoryOfAnArrayIsShared(t *testing.T) {
	dir := t.TempDir() + "/4711"
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"SCRATCH": false, "TMPDIR": true} {
		s := Find([]string{"SLURM_JOB_ID=4711", "SLURM_ARRAY_JOB_ID=4711", "SLURM_ARRAY_TASK_ID=3", name + "=" + dir}, dir)
		if got := len(s.PerJob) > 0; got != want {
			t.Errorf("$%s belongs to one task: %v, want %v", name, got, want)
		}
	}
}

func TestOnlyPrivateTemporaryNamesAreRemovable(t *testing.T) {
	const plain, array = "SLURM_JOB_ID=7", "SLURM_JOB_ID=7 SLURM_ARRAY_JOB_ID=7 SLURM_ARRAY_TASK_ID=3"
	for _, c := range []struct {
		env, path string
		want      bool
	}{
		{plain, "/tmp/me.7", true},
		{plain, "/tmp/tmp.abcdefghij", true},
		{plain, "/dev/shm/run.x7GhqA", true},
		{plain, "/scratch/me/results-7", false},
		{plain, "/tmp/GRCh38_genome", false},
		{plain, "/tmp/tmp_results", false},
		{array, "/tmp/db.7", false},
		{array, "/tmp/db.7_3", true},
		{"JOB_ID=7 SGE_TASK_ID=7", "/tmp/db.7", false},
		{"JOB_ID=7 SGE_TASK_ID=undefined", "/tmp/db.7", true},
	} {
		if s := Find(strings.Fields(c.env), ""); s.Removable(c.path, 0o700) != c.want {
			t.Errorf("%s with %s: want %v", c.path, c.env, c.want)
		}
	}
}
