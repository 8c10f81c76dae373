package podapi

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/lampause/lampause/job"
)

func TestMovedLinesMakeTheNewBook(t *testing.T) {
	old := []job.PodAddress{{Pod: 0, MAC: "a"}, {Pod: 1, MAC: "b"}, {Pod: 2, MAC: "c"}}
	now := slices.Clone(old)
	now[1].MAC, now[1].Host = "d", netip.MustParseAddr("10.0.0.4")
	if lost := []job.PodIndex{1}; BookSum(old, lost) != BookSum(now, lost) {
		t.Error("the line of a lost pod counts")
	}
	if lost := []job.PodIndex{2}; BookSum(old, lost) == BookSum(now, lost) {
		t.Error("the line of a survivor does not count")
	}
	for _, q := range []PhaseRequest{{Moved: now[1:2]}, {Book: now}} {
		if got := q.NewBook(old); !slices.Equal(got, now) || old[1].MAC != "b" {
			t.Errorf("%+v turns %v into %v", q, old, got)
		}
	}
}
