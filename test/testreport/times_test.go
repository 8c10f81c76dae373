package testreport

import (
	"strings"
	"testing"
)

func TestSlowTestsAreShown(t *testing.T) {
	var out strings.Builder
	s := New(&out)
	err := s.Read(strings.NewReader(`{"Action":"pass","Package":"p","Test":"TestFast","Elapsed":0.2}
{"Action":"pass","Package":"p","Test":"TestSlow","Elapsed":6}
{"Action":"run","Package":"p","Test":"TestParallel","Time":"2026-01-01T00:00:00Z"}
{"Action":"pass","Package":"p","Test":"TestParallel/x","Elapsed":9}
{"Action":"pass","Package":"p","Test":"TestParallel","Time":"2026-01-01T00:00:09Z"}`))
	if want := "      p TestSlow  pass  6.0s\n      p TestParallel  pass  9.0s\n"; err != nil || out.String() != want {
		t.Errorf("progress: %q, %v", out.String(), err)
	}
	s.Finish()
	if want := "Slowest:\n     9.0s  p TestParallel\n     6.0s  p TestSlow\n"; !strings.HasSuffix(out.String(), want) {
		t.Errorf("report: %q", out.String())
	}
}
