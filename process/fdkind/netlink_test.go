package fdkind

import (
	"testing"
	"time"
)

func TestNetlinksKept(t *testing.T) {
	var n netlinks
	var begin time.Time
	for _, step := range []struct {
		after time.Duration
		open  []uint64
		kept  bool
	}{
		{0, []uint64{1}, false},
		{NetlinkMoment, []uint64{2}, false}, // another call of the library
		{NetlinkMoment * 3 / 2, []uint64{1, 2}, false},
		{NetlinkMoment * 2, []uint64{2, 3}, true},
		{NetlinkMoment * 3, nil, false},
	} {
		if kept := n.meet(step.open, begin.Add(step.after)); kept != step.kept {
			t.Errorf("%+v: kept is %v", step, kept)
		}
	}
}
