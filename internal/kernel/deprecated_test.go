package kernel

import (
	"runtime"
	"slices"
	"testing"
)

func TestDeprecatedSetAffinity(t *testing.T) {
	runtime.LockOSThread() // not unlocked: the thread ends with the test
	var s *Sys
	all, err := s.Affinity(0)
	if err != nil {
		t.Fatal(err)
	}
	first := make([]uint64, len(all))
	i := slices.IndexFunc(all, func(word uint64) bool { return word != 0 })
	first[i] = all[i] & -all[i]
	for _, c := range []struct{ set, want []uint64 }{{first, first}, {nil, first}, {all, all}} {
		if err := s.SetAffinity(0, c.set); err != nil {
			t.Fatal(err)
		}
		if got, err := s.Affinity(0); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("after setting %x: mask %x (%v), want %x", c.set, got, err, c.want)
		}
	}
}
