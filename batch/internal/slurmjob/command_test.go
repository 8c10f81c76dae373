package slurmjob

import (
	"fmt"
	"strings"
	"testing"
)

// TestParseSrun finds the program behind options as people write them.
func TestParseSrun(t *testing.T) {
	for _, c := range []struct {
		line, options, own, program string
		tasks                       int
		nodes                       string
	}{
		{"./a", "", "", "./a", 0, ""},
		{"./a -n 3 --x", "", "", "./a -n 3 --x", 0, ""},
		{"-n 4 ./a", "-n 4", "", "./a", 4, ""},
		{"-n4 -c8 ./a", "-n4 -c8", "", "./a", 4, ""},
		{"--ntasks=2 --cpus-per-task 8 ./a b", "--ntasks=2 --cpus-per-task 8", "", "./a b", 2, ""},
		{"-N1 -n1 --exact --mem=4G ./a", "-N1 -n1 --exact --mem=4G", "", "./a", 1, "1"},
		{"-uQ --exclusive ./a", "-uQ --exclusive", "", "./a", 0, ""},
		{"--whole --bcast ./a", "--whole --bcast", "", "./a", 0, ""},
		{"--of-a-plugin on ./a", "--of-a-plugin on", "", "./a", 0, ""},
		{"-un 2 ./a", "-un 2", "", "./a", 2, ""},
		{"-K1 --kill-on-bad-exit=1 -K ./a", "-K1 --kill-on-bad-exit=1 -K", "", "./a", 0, ""},
		{"--cpu-bind=cores --hint nomultithread -- -odd", "--cpu-bind=cores --hint nomultithread", "", "-odd", 0, ""},
		{"--lam-dir /x -n 2 --lam-quiet --lam-interval=1m ./a", "-n 2", "--lam-dir /x --lam-quiet --lam-interval=1m", "./a", 2, ""},
	} {
		t.Run(c.line, func(t *testing.T) {
			got, err := ParseSrun(strings.Fields(c.line))
			if err != nil {
				t.Fatal(err)
			}
			options, own, program := strings.Join(typed(got), " "), strings.Join(got.Own, " "), strings.Join(got.Program, " ")
			if options != c.options || own != c.own || program != c.program || got.Tasks != c.tasks || got.Nodes != c.nodes {
				t.Errorf("%+v; want %+v", got, c)
			}
		})
	}
	for line, want := range map[string]string{
		"":            "program is missing",
		"-n 4":        "program is missing",
		"-n":          "value is missing",
		"-n many ./a": "not a positive number",
		"--a,b ./a":   "unknown option",
	} {
		if _, err := ParseSrun(strings.Fields(line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v; want %q", line, err, want)
		}
	}
}

// FuzzParseSrun: no word is lost or invented.
func FuzzParseSrun(f *testing.F) {
	f.Add("-n 4 --exact --lam-dir x ./a b")
	f.Add("-uQn2 -- -x")
	f.Fuzz(func(t *testing.T, line string) {
		words := strings.Fields(line)
		c, err := ParseSrun(words)
		if err != nil {
			return
		}
		if n := len(typed(c)) + len(c.Own) + len(c.Program); n != len(words) && n != len(words)-1 {
			t.Errorf("%q: %+v", words, c)
		}
	})
}

func typed(c Command) (words []string) {
	for _, g := range c.Options {
		words = append(words, g.Words...)
	}
	return words
}

func TestSrunKeepsFileOptions(t *testing.T) {
	c, err := ParseSrun(strings.Fields("--files-exempt *.log --files-dir out -n1 --keep-changed ./a"))
	if got := fmt.Sprint(c.Own, c.Options, c.Program); err != nil || got != "[--files-exempt *.log --files-dir out --keep-changed] [{ntasks 1 [-n1]}] [./a]" {
		t.Errorf("%s, %v", got, err)
	}
}
