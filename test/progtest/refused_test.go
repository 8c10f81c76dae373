package progtest

import (
	"strings"
	"testing"
)

type failureRecorder struct {
	testing.TB
	failed bool
}

func (r *failureRecorder) Errorf(string, ...any) { r.failed = true }

func TestRetriedRefusals(t *testing.T) {
	const refused = `{"event":"checkpoint.abandoned","reason":"stream: rank 0 tcp a-b: the other end is in no process of the job"}` + "\n"
	four := strings.Repeat(refused, 4)
	for events, fails := range map[string]bool{
		four + `{"event":"checkpoint.committed"}` + "\n" + four: false,
		four + refused: true,
		`{"event":"checkpoint.abandoned","reason":"freeze: rank 0 on n1: pause: refused: descriptor 9"}`: true,
	} {
		r := &failureRecorder{TB: t}
		if WantNoRefusal(r, events); r.failed != fails {
			t.Errorf("failed: %v, for\n%s", r.failed, events)
		}
	}
}
