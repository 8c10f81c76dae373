package testjob

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
)

func TestFindScheduler(t *testing.T) {
	for commands, want := range map[string]system.Kind{
		"a/sbatch":                     system.KindSlurm,
		"a/qsub a/pbsnodes a/sbatch":   system.KindSlurm,
		"a/qsub a/qconf b/sbatch":      system.KindGridEngine,
		"a/qsub a/pbsnodes b/sbatch":   system.KindPBS,
		"a/bsub b/qsub b/qconf":        system.KindLSF,
		"a/condor_submit b/lam b/srun": "",
	} {
		top := t.TempDir()
		for name := range strings.FieldsSeq(commands) {
			path := filepath.Join(top, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o700)); err != nil {
				t.Fatal(err)
			}
		}
		var got system.Kind
		if scheduler, err := FindScheduler(func(string) string { return top + "/a:" + top + "/b" }); err == nil {
			got = scheduler.Traits().Kind
		}
		if got != want {
			t.Errorf("%s: %q, want %q", commands, got, want)
		}
	}
}

func TestCheckOptions(t *testing.T) {
	for _, c := range []struct {
		kind             system.Kind
		options, refused string
	}{
		{system.KindSlurm, "-N 3 -A mine -t 5 --wait-all-nodes=1", ""},
		{system.KindSlurm, "-N 1 -o json", "doctor"},
		{system.KindSlurm, "-N 1 --wait=20s", "doctor"},
		{system.KindSlurm, "-a1-4", "-a"},
		{system.KindSlurm, "-N 2 --chdir=/x", "--chdir"},
		{system.KindGridEngine, "-cwd -pe mpi 4 -N -t", ""},
		{system.KindGridEngine, "-sync y", "-sync"},
		{system.KindPBS, "-q short -J 1-2", "-J"},
		{system.KindLSF, "-J name -n 4", ""},
		{system.KindLSF, "-K", "-K"},
	} {
		err := CheckOptions(known.ByKind(c.kind), script.Command{Options: strings.Fields(c.options)})
		if (err == nil) != (c.refused == "") || err != nil && !strings.Contains(err.Error(), " "+c.refused+":") {
			t.Errorf("%s %s: %v, want a refusal of %q", c.kind, c.options, err, c.refused)
		}
	}
	if CheckOptions(known.ByKind(system.KindSlurm), script.Command{Script: []string{"job.sh"}}) == nil {
		t.Error("a script is accepted")
	}
}
