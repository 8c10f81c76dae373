package script

import (
	"io"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/lampause/lampause/batch/internal/system/slurm"

	"github.com/lampause/lampause/batch/internal/system"
)

func TestReceipt(t *testing.T) {
	t.Setenv("PATH", t.TempDir()) // no scontrol
	for printed, want := range map[string]string{
		"12\n": "12 ", "12;far\n": "12 far", "5 hours left\nSubmitted batch job 12 on cluster far\n": "12 far", "slurm 22\n": "",
	} {
		got, out := "", &strings.Builder{}
		s := &Submission{Scheduler: &slurm.Scheduler{}, Client: system.NewClient(os.Getenv), Accepted: func(a system.Accepted) { got += a.Number + " " + a.Identity.Cluster }}
		r := &receipt{to: out, read: func(lines string) { s.findJob(t.Context(), lines) }}
		if _, err := io.Copy(r, iotest.OneByteReader(strings.NewReader(printed))); err != nil || got != want || out.String() != printed {
			t.Errorf("%q: job %q, output %q, %v", printed, got, out, err)
		}
	}
}

func TestRoomWarning(t *testing.T) {
	s := Submission{Scheduler: &slurm.Scheduler{}, Dir: t.TempDir() + "/new/.lam"}
	sub := system.Submission{Script: "#!/bin/sh\n#SBATCH --mem=900000T\n"}
	if got := s.warnOfRoom(s.askScheduler(sub).Memory); len(got) != 1 || !strings.Contains(got[0], s.Dir+" has room for") || !strings.HasSuffix(got[0], "--lam-dir") {
		t.Errorf("too much: %q", got)
	}
	sub.Options = system.Options{{"--mem=1"}}
	if got := s.warnOfRoom(s.askScheduler(sub).Memory); got != nil {
		t.Errorf("overruled: %q", got)
	}
}
