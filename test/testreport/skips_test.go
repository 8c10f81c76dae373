package testreport

import (
	"strings"
	"testing"
)

func TestAllowedSkips(t *testing.T) {
	const list = "# why\r\n\r\np TestA: needs root\r\nq* TestB/*: no (swap)*\r\n"
	skip := func(pkg, test, why string) string {
		return line("run", pkg, test, "") + line("output", pkg, test, "    a_test.go:9: "+why) + line("skip", pkg, test, "")
	}
	for name, c := range map[string]struct {
		in   string
		want Counts
	}{
		"listed":          {skip("p", "TestA", "needs root"), Counts{Skipped: 1}},
		"import path":     {skip("github.com/lampause/lampause/p", "TestA", "needs root"), Counts{Skipped: 1}},
		"wildcards":       {skip("q as user", "TestB/x", "no (swap) here"), Counts{Skipped: 1}},
		"another reason":  {skip("p", "TestA", "needs gcc"), Counts{Failed: 1}},
		"another test":    {skip("p", "TestAB", "needs root"), Counts{Failed: 1}},
		"another user":    {skip("p as user", "TestA", "needs root"), Counts{Failed: 1}},
		"after a subtest": {line("run", "p", "TestC", "") + line("pass", "p", "TestC/x", "") + line("skip", "p", "TestC", ""), Counts{Passed: 1, Failed: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			s := New(&out)
			if err := s.AllowSkips("skips", list); err != nil {
				t.Fatal(err)
			}
			if err := s.Read(strings.NewReader(c.in)); err != nil {
				t.Fatal(err)
			}
			if got := s.Finish(); got != c.want || strings.Contains(out.String(), "not listed in skips") != (got.Failed > 0) {
				t.Errorf("got %v, want %v\n%s", got, c.want, out.String())
			}
		})
	}
}

func TestSweepingSkipsAreRefused(t *testing.T) {
	for _, entry := range []string{"*", "* TestA: why", "p *: why", "p Test*: why", "p TestA: *", "p TestA"} {
		if err := New(nil).AllowSkips("skips", "\n"+entry); err == nil || !strings.HasPrefix(err.Error(), "skips:2: ") {
			t.Errorf("%q: %v", entry, err)
		}
	}
}
