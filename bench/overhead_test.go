package bench

import (
	"math"
	"testing"
	"time"
)

func TestCostOfACheckpoint(t *testing.T) {
	share, ok := Outcome{Stdout: "digest 1\n# time 20.000 s\n# held 2.800 of 10.000 s\n"}.held()
	if !ok || math.Abs(share-0.28) > 1e-9 {
		t.Fatalf("held for %v of the time, %v", share, ok)
	}
	// Of 0.9 of the time that the ranks have without checkpoints, these leave four fifths.
	if got := costMS(share, 0.1, 2*time.Second); math.Abs(got-400) > 1e-6 {
		t.Errorf("%v ms, want 400", got)
	}
	if _, ok := (Outcome{Stdout: "# time 1 s\n"}).held(); ok {
		t.Error("a share without its line")
	}
}
