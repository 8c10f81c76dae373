package commands

import "testing"

func TestPassesStatus(t *testing.T) {
	for script, want := range map[string]bool{
		"lam batch ./a >log 2>&1 || exit\nrm x\n":        true,
		"lam batch \\\n ./a || exit $? # why\nrm x":      true,
		"cd x\n/opt/lam batch ./a\n\n# lam batch ./b\n":  true,
		"lam batch ./a\nrm x\n":                          false,
		"lam batch ./a || exit 1\n":                      false,
		"lam batch ./a | tee log || exit\n":              false,
		"lam batch ./a || exit\nlam batch ./b &\nwait\n": false,
		"./inner.sh\nrm x":                               false,
	} {
		if got := passesStatus(script); got != want {
			t.Errorf("%q: %v", script, got)
		}
	}
}
