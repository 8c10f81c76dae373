package slurm

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/batch/internal/system"
)

func TestRequestedMemory(t *testing.T) {
	for options, mb := range map[string]float64{
		"":                                 0,
		"--mem=0":                          0,
		"--mem=x":                          0,
		"--mem=500":                        500,
		"--mem 2g --mem=":                  2048,
		"--mem=1G -N 3 --mem=2GB":          6144,
		"--mem=1G --nodes=2-8":             2048,
		"--mem-per-cpu=100 -n4 -c 2":       800,
		"--mem-per-cpu=100 -N2 --mem-bind": 200,
	} {
		if got := requestedMemory(strings.Fields(options)); got != mb*(1<<20) {
			t.Errorf("%s: %v bytes, want %v MiB", options, got, mb)
		}
	}
}

func TestOverrule(t *testing.T) {
	for _, c := range []struct{ line, old, given, wantLine, want string }{
		{`-HWn4 -d afterok:1 --comment="a # --hold"`, "--dep=afterok:2 -bnow+1 -J -H", "", `-n4 --comment="a # --hold"`, "-J -H --job-name=j"},
		{"--mem-per-cpu 1G --mem-bind=local", "--mem-per-gpu=1G", "--mem=2G", "--mem-bind=local", "--job-name=j --mem=2G"},
		{"--mem=1G # --hold", "--wait --wait-all-nodes=1", "--hold", "--mem=1G # --hold", "--wait-all-nodes=1 --job-name=j --hold"},
		{"-a 1-9 -s", "--job-name=j", "--exclusive", "", "--job-name=j --exclusive"},
	} {
		const body = "\ncat <<E\n#SBATCH --hold\nE"
		r := system.Resumption{Given: system.Options{strings.Fields(c.given)}, Job: "j"}
		r.Script, r.Options = "#!/bin/sh\n#SBATCH "+c.line+body, system.Options{strings.Fields(c.old)}
		err := new(Scheduler).Overrule(&r)
		if err != nil || r.Script != "#!/bin/sh\n#SBATCH "+c.wantLine+body || strings.Join(r.Options.Words(), " ") != c.want {
			t.Errorf("%+v: %q, %v with\n%s", c, r.Options, err, r.Script)
		}
	}
}
