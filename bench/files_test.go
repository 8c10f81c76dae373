package bench

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestWorkloads sees that each does its work, and leaves the same files alone and under lam batch.
func TestWorkloads(t *testing.T) {
	tier.Cluster(t)
	progtest.NeedMPI(t)
	ctx, bin := t.Context(), t.TempDir()
	s := &speed{Suite: &Suite{Lam: filepath.Join(bin, "lam"), FilesScale: 0.005, dir: bin}}
	for _, err := range []error{progtest.Programs(ctx, "..", bin), Build(ctx, bin, scribe, meter), scripts(bin)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, w := range s.chosenWorkloads() {
		t.Run(w.name, func(t *testing.T) {
			if tool := w.missing(); tool != "" {
				t.Skip("needs " + tool)
			}
			dir := t.TempDir()
			if err := s.makeInput(ctx, w, dir); err != nil {
				t.Fatal(err)
			}
			files := func(stage string, launch func(string) []string) string {
				run, err := s.runWorkload(ctx, w, dir, stage, launch, new(fileCosts))
				if err != nil {
					t.Fatal(err)
				}
				return filepath.Join(run, "job")
			}
			diff := func(a, b string) ([]byte, error) { // the log of configure has the host and temporary names
				return exec.CommandContext(ctx, "diff", "-rq", "-x", "config.log", "-x", "config.status", a, b).CombinedOutput()
			}
			plain := files("work", s.alone)
			if out, err := diff(plain, files("work", s.underBatch)); err != nil {
				t.Errorf("%v: %s", err, out)
			}
			if _, err := diff(plain, files("nothing", s.alone)); err == nil {
				t.Error("it changes no file")
			}
		})
	}
}

func TestMissingToolIsNamed(t *testing.T) {
	t.Setenv("PATH", "")
	s := &speed{Suite: &Suite{FilesOnly: []string{"sqlite"}, dir: t.TempDir()}}
	if err := s.files(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	if len(s.list) != 1 || !strings.HasPrefix(s.list[0].Name, "sqlite: ") || s.list[0].Note != "skipped: bash is not installed" {
		t.Errorf("%+v", s.list)
	}
}
