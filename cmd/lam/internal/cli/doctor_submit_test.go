package cli

import (
	"strings"
	"testing"
)

func TestSeparateSubmitOptions(t *testing.T) {
	for line, want := range map[string]string{
		"doctor --submit":                       "doctor --submit --",
		"doctor --submit -N 3 -o x":             "doctor --submit -- -N 3 -o x",
		"-o json doctor --wait 1h --submit -h":  "-o json doctor --wait 1h --submit -- -h",
		"doctor --submit -- -N 3":               "doctor --submit -- -N 3",
		"doctor --submit --help":                "doctor --submit --help",
		"sbatch job.sh doctor --submit --later": "sbatch job.sh doctor --submit --later",
	} {
		if got := strings.Join(separateSubmitOptions(newRoot(New()), strings.Fields(line)), " "); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
}
