package step_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/batch/internal/step/site"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestEqualToSlurm runs testdata/cases.txt with the real srun and with the stand-in, in one allocation.
func TestEqualToSlurm(t *testing.T) {
	tier.Site(t)
	c := slurmtest.StartSite(t, 3)
	check(t, progtest.Programs(t.Context(), "../../..", c.Dir))
	var cases []string
	for line := range strings.Lines(readFile(t, "testdata/cases.txt")) {
		if line != "\n" && line[0] != '#' {
			cases = append(cases, line)
		}
	}
	cases = tier.Names(t, 11, cases...)
	driver := readFile(t, "testdata/compare.sh")
	check(t, os.WriteFile(filepath.Join(c.Dir, "compare.sh"), []byte(driver), 0o644))
	check(t, os.WriteFile(filepath.Join(c.Dir, "cases"), []byte(strings.Join(cases, "")), 0o644))
	script := "#!/bin/bash\nexec env '" + site.Variable(c.Control("show", "config")) + "' bash compare.sh\n"
	id := c.Submit(script, "--nodes=3", "--ntasks=6", "--ntasks-per-node=2", "--output=out")
	c.Await(id, 20*time.Minute, "COMPLETED", "FAILED")
	t.Log(readFile(t, filepath.Join(c.Dir, "out")))
	for i, line := range cases {
		theirs, ours := filepath.Join(c.Dir, "slurm", strconv.Itoa(i)), filepath.Join(c.Dir, "stand-in", strconv.Itoa(i))
		want := outcome(t, theirs)
		if d := cmp.Diff(want, outcome(t, ours)); d != "" || want[".status"] == "124\n" || want[".status"] == "127\n" {
			t.Errorf("%s-Slurm +stand-in:\n%sSlurm said:\n%sThe stand-in said:\n%s", line, d, readFile(t, theirs+"/.err"), readFile(t, ours+"/.err"))
		}
	}
}

var (
	message         = regexp.MustCompile(`^(srun|sbcast|slurmstepd\S*): |^Try "srun|^\n`)
	comparedMessage = regexp.MustCompile(`^srun: (error: n\d: task|[Ww]arning: can't)`)
)

// outcome reads the files of a case. Of srun's messages it keeps those about tasks and their number.
func outcome(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			files[name] = readFile(t, filepath.Join(dir, name))
		}
		return err
	}))
	files[".err"] = strings.Join(slices.DeleteFunc(slices.Sorted(strings.Lines(files[".err"])), func(line string) bool {
		return message.MatchString(line) && !comparedMessage.MatchString(line)
	}), "")
	return files
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	return string(text)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
