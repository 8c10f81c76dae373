package testreport

import (
	"fmt"
	"strings"
	"testing"
)

func TestBriefReport(t *testing.T) {
	events := line("pass", "p", "TestGood", "") + `{"Action":"attr","Package":"p","Test":"TestGood","Key":"left-out","Value":"gang"}` + "\n"
	for i := range 63 {
		name, why := fmt.Sprint("TestSkip", i), []string{"only root can mount", "not possible here", "xz is not installed"}[i%3]
		events += line("output", "p", name, why) + line("skip", "p", name, "")
	}
	report := func(events string) string {
		var out strings.Builder
		s := New(&out)
		s.Brief = true
		if err := s.Read(strings.NewReader(events)); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(&out, s.Finish())
		return out.String()
	}
	const want = `
Cases left out of this sample:
   p TestGood: gang

Skipped, which is no failure (LAM_TEST_VERBOSE=1 lists them):
    21  need software that is not installed (./run deps)
    21  need root
    21  do not apply to this kernel, processor or user

All tests that ran have passed.
1 passed, 0 failed, 63 skipped
`
	if got := report(events); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if got := report(events + line("fail", "p as user", "TestBad", "")); strings.Contains(got, "All tests") || !strings.Contains(got, "./run test ./p -run '^TestBad$'") {
		t.Errorf("after a failure:\n%s", got)
	}
}
