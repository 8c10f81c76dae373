package pause

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// TestNetlinkPasses: a checkpoint that comes while a program looks up a name is tried again. It
// is refused for good when the answer stays unread.
func TestNetlinkPasses(t *testing.T) {
	p := start(t, build(t, "netlink"))
	pod, _ := newPod(t, nil, p)
	var no *Refusal
	if _, err := pod.Freeze(testCtx(t), 1); !errors.As(err, &no) || !no.Retry || !strings.Contains(err.Error(), "netlink") {
		t.Errorf("at first sight: %v, %+v", err, no)
	}
	for ino, since := range pod.netlinks {
		pod.netlinks[ino] = since.Add(-netlinkMoment)
	}
	if _, err := pod.Freeze(testCtx(t), 2); !errors.As(err, &no) || no.Retry {
		t.Errorf("a moment later: %v, %+v", err, no)
	}
	p.wait()
}

func TestNetlinksKept(t *testing.T) {
	var n netlinks
	var begin time.Time
	for _, step := range []struct {
		after time.Duration
		open  []uint64
		kept  bool
	}{
		{0, []uint64{1}, false},
		{netlinkMoment, []uint64{2}, false}, // another call of the library
		{netlinkMoment * 3 / 2, []uint64{1, 2}, false},
		{netlinkMoment * 2, []uint64{2, 3}, true},
		{netlinkMoment * 3, nil, false},
	} {
		if kept := n.meet(step.open, begin.Add(step.after)); kept != step.kept {
			t.Errorf("%+v: kept is %v", step, kept)
		}
	}
}
