package mpirun

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/paths"
)

// TestToSrun: only the script of a job with several nodes and no cluster has one booted, and only
// for a program that can run.
func TestToSrun(t *testing.T) {
	for _, tt := range []struct {
		name, env, args string
		cluster         bool
		want            string
	}{
		{name: "script", env: "SLURM_JOB_NUM_NODES=3", args: "-n 2 sh -c true", want: "srun mpirun -n 2 sh -c true"},
		{name: "spares", env: "SLURM_JOB_NUM_NODES=3", args: "--spares 1 sh", want: "srun --lam-spares=1 mpirun --spares 1 sh"},
		{name: "no job", args: "sh"},
		{name: "one node", env: "SLURM_JOB_NUM_NODES=1", args: "sh"},
		{name: "step", env: "SLURM_JOB_NUM_NODES=3 SLURM_STEP_ID=0", args: "sh"},
		{name: "cluster", env: "SLURM_JOB_NUM_NODES=3", args: "sh", cluster: true},
		{name: "version", env: "SLURM_JOB_NUM_NODES=3", args: "--version"},
		{name: "no program", env: "SLURM_JOB_NUM_NODES=3", args: "nosuchprogram"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out buffer
			got := ""
			p := Process{
				Name: "mpirun", Stdout: &out, Stderr: &out, Dir: "/", Dirs: paths.Dirs{Runtime: t.TempDir()},
				Environ: append(strings.Fields(tt.env), "PATH=/bin"),
				Become: func(args ...string) error {
					got = strings.Join(args, " ")
					return errors.New("no lam")
				},
			}
			if socket := p.Dirs.NodeSocket("n1"); tt.cluster {
				if err := errors.Join(os.Mkdir(filepath.Dir(socket), 0o700), os.WriteFile(socket, nil, 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithCancel(t.Context())
			cancel() // no daemon is waited for
			code := Main(ctx, p, strings.Fields(tt.args))
			if got != tt.want || got != "" && (code == 0 || !strings.Contains(out.String(), "no lam")) {
				t.Errorf("became lam %q, want %q; exit code %d, %q", got, tt.want, code, out.String())
			}
		})
	}
}
