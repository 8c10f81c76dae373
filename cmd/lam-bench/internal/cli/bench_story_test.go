package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
)

func TestStoryRefuses(t *testing.T) {
	for args, want := range map[string]string{
		"--ranks 100000":             "the cores of this machine",
		"--runs 0":                   "at least 1",
		"--ckpt-interval 1ms":        "at least 1s",
		"lmp":                        "comes after --",
		"-- lmp":                     "--result FILE",
		"--result /tmp/x -- lmp":     "relative to its working directory",
		"--result x":                 "needs the program",
		"--kernel ep.A -- lmp":       "not with --from or --kernel",
		"--from /no/such/story.json": "no such file",
	} {
		code, _, stderr := lam(t, t.TempDir(), strings.Fields("bench story "+args)...)
		if code != job.ExitUsage || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d, %q", args, code, stderr)
		}
	}
}

func TestStoryIsSilentOnlyWhenResultsAreEqual(t *testing.T) {
	const runs = `"lampause":{"runs":[{"end_s":5}]},"requeue":{"runs":[{"end_s":9}]},"price":{"plain_s":[4],"protected_s":[5]}`
	for result, want := range map[string]struct {
		code int
		said string
	}{
		`{"equal":true}`:     {0, "before all events"},
		`{"bytes":3}`:        {job.ExitInternal, "two plain runs agree"},
		`{"unsettled":true}`: {job.ExitInternal, "so do those of two plain runs"},
	} {
		dir := t.TempDir()
		from := filepath.Join(dir, "story.json")
		if err := os.WriteFile(from, []byte("{"+runs+`,"result":`+result+"}"), 0o600); err != nil {
			t.Fatal(err)
		}
		code, _, stderr := lam(t, dir, "bench", "story", "--from", from)
		svg, err := os.ReadFile(filepath.Join(dir, "story.svg"))
		if err != nil || code != want.code || !strings.Contains(stderr, want.said) || strings.Contains(string(svg), "silent") != (code == 0) {
			t.Errorf("%s: exit code %d, %q, %v\n%s", result, code, stderr, err, svg)
		}
	}
}
