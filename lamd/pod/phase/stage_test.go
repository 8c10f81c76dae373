package phase

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
)

// TestWhatMayFollow has every op follow every stage of an attempt. The supervisor asks pause
// for the order, and a change there must not change what a leader is answered. An op with
// "!" fails, and the pods after "new" were built for a restore.
func TestWhatMayFollow(t *testing.T) {
	const stall = "freeze capture-send capture-recv"
	all := strings.Fields("prepare " + stall + " resume write commit abandon stop files rollback restore release")
	for before, want := range map[string]string{
		"":                             "prepare freeze abandon stop",
		"prepare":                      "freeze abandon stop",
		"freeze":                       "prepare capture-send abandon stop",
		"freeze!":                      "prepare freeze abandon stop",
		"freeze capture-send":          "prepare capture-recv abandon stop",
		"freeze capture-send!":         "prepare capture-send abandon stop",
		stall:                          "prepare resume abandon stop",
		stall + " resume":              "prepare write abandon stop",
		stall + " resume write":        "commit abandon stop",
		stall + " resume write commit": "abandon stop",
		stall + " resume write stop":   "files rollback",
		"stop":                         "files rollback",
		"stop rollback":                "files restore release",
		"stop rollback!":               "files restore",
		"new":                          "files restore",
		"new restore":                  "stop files release",
		"new restore!":                 "stop files restore",
	} {
		var got []string
		for _, op := range all {
			if slices.Contains(strings.Fields(before), op) {
				continue // a repetition is answered from memory
			}
			p := after(t, before)
			if s := codeOf(t, p, request(podapi.Op(op), 1, 1)); s == carried {
				got = append(got, op)
			} else if s != apierror.Refused {
				t.Errorf("%s after %q: code %q", op, before, s)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("after %q: %v, want %s", before, got, want)
		}
	}
}

// after returns a machine that has carried out the ops of a story.
func after(t *testing.T, story string) *Machine {
	t.Helper()
	story, restore := strings.CutPrefix(story, "new")
	p, w := newTestPhases(t, restore)
	for word := range strings.FieldsSeq(story) {
		op, fails := strings.CutSuffix(word, "!")
		want := carried
		if fails {
			w.fail[podapi.Op(op)], want = errors.New("it fails"), apierror.Impossible
		}
		wantCode(t, p, want, request(podapi.Op(op), 1, 1))
		clear(w.fail)
	}
	return p
}
