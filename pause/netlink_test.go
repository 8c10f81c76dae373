package pause

import (
	"errors"
	"strings"
	"testing"

	"github.com/lampause/lampause/process/fdkind"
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
	for ino, since := range pod.history.Netlinks {
		pod.history.Netlinks[ino] = since.Add(-fdkind.NetlinkMoment)
	}
	if _, err := pod.Freeze(testCtx(t), 2); !errors.As(err, &no) || no.Retry {
		t.Errorf("a moment later: %v, %+v", err, no)
	}
	p.wait()
}
