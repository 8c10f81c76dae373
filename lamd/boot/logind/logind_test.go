package logind

import "testing"

func TestOfSession(t *testing.T) {
	for groups, want := range map[string]bool{
		"0::/user.slice/user-1500.slice/session-26.scope\n":                                         true,
		"0::/user.slice/user-1500.slice/user@1500.service/app.slice/lampause-209.scope\n":           false,
		"4:memory:/user.slice\n1:name=systemd:/user.slice/user-1500.slice/session-c2.scope\n0::/\n": true,
		"4:memory:/session-1.scope\n0::/system.slice/slurmd.service\n":                              false,
		"0::/\n": false, "": false,
	} {
		if got := ofSession(groups); got != want {
			t.Errorf("%q: %v", groups, got)
		}
	}
}

func TestKills(t *testing.T) {
	for said, want := range map[string][2]bool{ // of tester, of root
		"b false\nas 0\nas 0\n":                      {false, false},
		"b true\nas 0\nas 0\n":                       {true, false}, // root is left out unless others are
		"b true\nas 0\nas 1 \"tester\"\n":            {false, true},
		"b true\nas 2 \"anna\" \"root\"\nas 1 \"x\"": {false, true},
		"b true\nas 1 \"tester\"\nas 0\n":            {true, false},
		"":                                           {false, false},
	} {
		if got := [2]bool{kills(said, "tester"), kills(said, "root")}; got != want {
			t.Errorf("%q: %v, want %v", said, got, want)
		}
	}
}
