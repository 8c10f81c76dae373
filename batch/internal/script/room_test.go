package script

import (
	"strings"
	"testing"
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

func TestRoomWarning(t *testing.T) {
	t.Setenv("SBATCH_MEM_PER_NODE", "")
	s, text := Submission{Dir: t.TempDir() + "/new/.lam"}, "#!/bin/sh\n#SBATCH --mem=900000T\n"
	if got := s.roomWarning(text); !strings.Contains(got, s.Dir+" has room for") || !strings.HasSuffix(got, "--lam-dir") {
		t.Errorf("too much: %q", got)
	}
	if s.Options = []string{"--mem=1"}; s.roomWarning(text) != "" {
		t.Errorf("overruled: %q", s.roomWarning(text))
	}
}
