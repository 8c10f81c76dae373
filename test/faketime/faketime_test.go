package faketime

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// TestDueTimersInManyGoroutines crashes under the race detector if it calls synctest.Test itself.
func TestDueTimersInManyGoroutines(t *testing.T) {
	procs := runtime.GOMAXPROCS(0)
	Test(t, func(t *testing.T) {
		began := time.Now()
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				for range 50_000 {
					<-time.After(0)
				}
				time.Sleep(time.Hour)
			})
		}
		wg.Wait()
		if passed := time.Since(began); passed != time.Hour {
			t.Errorf("%v passed on the fake clock, want an hour", passed)
		}
	})
	if now := runtime.GOMAXPROCS(0); now != procs {
		t.Errorf("GOMAXPROCS is %d after the test, and was %d", now, procs)
	}
}
