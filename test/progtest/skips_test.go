package progtest

import (
	"maps"
	"testing"
)

func TestSkipsOfAChild(t *testing.T) {
	got := skipsIn(`=== RUN   TestA
=== RUN   TestA/xfs
    a_test.go:7: mounting
    a_test.go:9: no mkfs.xfs
=== RUN   TestA/ext4
    a_test.go:7: mounting
--- PASS: TestA (0.00s)
    --- SKIP: TestA/xfs (0.00s)
    --- PASS: TestA/ext4 (0.00s)
=== RUN   TestB
    b_test.go:3: needs root
--- SKIP: TestB (0.00s)
PASS
`)
	if want := map[string]string{"TestA/xfs": "no mkfs.xfs", "TestB": "needs root"}; !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
