package hostfile

import (
	"slices"
	"strings"
	"testing"
)

func TestFilesOfOtherLaunchers(t *testing.T) {
	two := []Entry{{Host: "n1", Slots: 2}, {Host: "n2", Slots: 2}}
	for text, want := range map[string][]Entry{
		"n1 cpu=2\nn2 CPU=2 schedule=yes prefix=/opt/lam":    two,
		"n1:2 binding=user:0,1\nn2:2 ifhn=n2-ib":             two,
		"n1 2 all.q@n1 UNDEFINED\nn2 2 all.q@n2.x 0,0:0,1\n": two,
		"n1 2\nn2 np=2": two,
		"\ufeffn1\u00a0slots = 2 # one\rn2 : 2\r": two,
		"n1, n2 slots=2":                         two,
		"n[1-2],n3":                              {{Host: "n1"}, {Host: "n2"}, {Host: "n3"}},
		"r[1-2]n[09-10]":                         {{Host: "r1n09"}, {Host: "r1n10"}, {Host: "r2n09"}, {Host: "r2n10"}},
		"me@n1\nn2 user=me":                      {{Host: "n1", User: "me"}, {Host: "n2", User: "me"}},
		"head schedule=no\nn1":                   {{Host: "head", Unscheduled: true}, {Host: "n1"}},
		"n1 max_slots=1\nn1 slots=1 max_slots=2": {{Host: "n1", Slots: 2, Max: 3}},
	} {
		got, err := Parse("hosts", strings.NewReader(text))
		for i := range got {
			got[i].Line = 0
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: %+v, %v", text, got, err)
		}
	}
}

func TestEndlessFile(t *testing.T) {
	if _, err := Read("/dev/zero"); err == nil || !strings.Contains(err.Error(), "limit of 16 MiB") {
		t.Error(err)
	}
}
