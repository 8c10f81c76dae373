package ptrace

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestReadLimits(t *testing.T) {
	got, err := ReadLimits(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range got {
		var want unix.Rlimit
		if err := unix.Prlimit(0, l.Resource, nil, &want); err != nil {
			t.Fatal(err)
		}
		if l.Cur != want.Cur || l.Max != want.Max {
			t.Errorf("resource %d: %+v, want %+v", l.Resource, l, want)
		}
	}
	if _, ok := parseLimits("Limit\nMax cpu time  unlimited\n"); ok {
		t.Error("half a table is taken for a whole one")
	}
}
