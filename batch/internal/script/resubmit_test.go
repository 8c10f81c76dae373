package script

import (
	"io"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/lampause/lampause/batch/internal/system"
)

func TestOverrule(t *testing.T) {
	for _, c := range []struct{ line, old, given, wantLine, want string }{
		{`-HWn4 -d afterok:1 --comment="a # --hold"`, "--dep=afterok:2 -bnow+1 -J -H", "", `-n4 --comment="a # --hold"`, "-J -H --job-name=j"},
		{"--mem-per-cpu 1G --mem-bind=local", "--mem-per-gpu=1G", "--mem=2G", "--mem-bind=local", "--job-name=j --mem=2G"},
		{"--mem=1G # --hold", "--wait --wait-all-nodes=1", "--hold", "--mem=1G # --hold", "--wait-all-nodes=1 --job-name=j --hold"},
		{"-a 1-9 -s", "--job-name=j", "--exclusive", "", "--job-name=j --exclusive"},
	} {
		const body = "\ncat <<E\n#SBATCH --hold\nE"
		r := Request{Text: "#!/bin/sh\n#SBATCH " + c.line + body, Settings: Settings{Options: strings.Fields(c.old), Env: []string{"SLURM_JOB_NAME=j"}}}
		r.overrule(strings.Fields(c.given))
		if r.Text != "#!/bin/sh\n#SBATCH "+c.wantLine+body || strings.Join(r.Options, " ") != c.want {
			t.Errorf("%+v: %q with\n%s", c, r.Options, r.Text)
		}
	}
}

func TestReceipt(t *testing.T) {
	t.Setenv("PATH", t.TempDir()) // no scontrol
	for printed, want := range map[string]string{
		"12\n": "12 ", "12;far\n": "12 far", "5 hours left\nSubmitted batch job 12 on cluster far\n": "12 far", "slurm 22\n": "",
	} {
		got, out := "", &strings.Builder{}
		s := &Submission{Client: system.NewClient(os.Getenv), Accepted: func(a Accepted) { got += a.Number + " " + a.Identity.Cluster }}
		r := &receipt{to: out, read: func(lines string) { s.findJob(t.Context(), lines) }}
		if _, err := io.Copy(r, iotest.OneByteReader(strings.NewReader(printed))); err != nil || got != want || out.String() != printed {
			t.Errorf("%q: job %q, output %q, %v", printed, got, out, err)
		}
	}
}
