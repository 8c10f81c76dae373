// Package faketime runs tests on the fake clock of testing/synctest.
package faketime

import (
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"testing/synctest"
)

// Test is synctest.Test, on one processor if the race detector is on. It is not for parallel tests.
//
// Go 1.26 runs all timers of a bubble in one context of the detector, and a timer that is already due
// runs in the goroutine that receives from it. Two of them at once corrupt that context, and the test
// binary crashes (golang/go#78156). The detector finds races on one processor, too.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if detectsRaces() {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	}
	synctest.Test(t, f) //nolint:forbidigo // the one caller
}

func detectsRaces() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}
