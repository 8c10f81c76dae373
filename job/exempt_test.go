package job

import "testing"

func TestExempt(t *testing.T) {
	for pattern, want := range map[string]bool{
		"*.log": true, "cache": true, "/w/run[1]": true, "/w/*/cache": true, "/w/run[1]/cache/a.log": true,
		"*.dat": false, "/w/run": false, "/cache": false, "[": false,
	} {
		if got := Exempt("/w/run[1]/cache/a.log", []string{pattern}); got != want {
			t.Errorf("%q: %v", pattern, got)
		}
	}
}
