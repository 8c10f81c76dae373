package system

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/test/formattest"
)

func TestArchiveOfAnotherJobIsRefused(t *testing.T) {
	first := &Sandbox{Dir: t.TempDir(), ad: classAd{"ClusterId": "1"}, run: "a"}
	formattest.Write(t, first.path("input"), "old")
	_, err := first.Open()
	formattest.Must(t, err)
	for cluster, want := range map[string]string{"1": "old", "2": "new"} {
		next := &Sandbox{Dir: t.TempDir(), ad: classAd{"ClusterId": cluster}, run: "b"}
		formattest.Write(t, next.path("input"), "new")
		formattest.Must(t, first.tree().Write(next.path(archiveName)))
		_, refused := next.Open()
		if got, err := os.ReadFile(next.path("input")); string(got) != want || (refused == nil) != (cluster == "1") {
			t.Errorf("job %s has the input %q, want %q: %v, %v", cluster, got, want, refused, err)
		}
	}
}

func TestOneOfConcurrentCallsGetsTheSandbox(t *testing.T) {
	s := &Sandbox{Dir: t.TempDir(), ad: classAd{"ClusterId": "1"}, run: "a"}
	var calls sync.WaitGroup
	var opened atomic.Int32
	for range 8 {
		calls.Go(func() {
			if _, err := s.Open(); err == nil {
				opened.Add(1)
			} else if !errors.As(err, &Unsuitable{}) {
				t.Error(err)
			}
		})
	}
	if calls.Wait(); opened.Load() != 1 {
		t.Errorf("%d calls have the sandbox", opened.Load())
	}
}

// The next run gets a result in the second in which it was written.
func TestEarlierResultsCountAsChanged(t *testing.T) {
	ad, arrival := classAd{"ClusterId": "1", "TransferInput": `"input"`}, time.Unix(1e9, 0)
	first, next := &Sandbox{Dir: t.TempDir(), ad: ad, run: "a"}, &Sandbox{Dir: t.TempDir(), ad: ad, run: "b"}
	for _, path := range []string{first.path("input"), first.path("result"), next.path("input"), next.path("result")} {
		formattest.Must(t, os.WriteFile(path, []byte("x"), 0o644), os.Chtimes(path, arrival, arrival))
	}
	_, err := first.Open()
	formattest.Must(t, err, first.tree().Write(next.path(archiveName)))
	_, err = next.Open()
	formattest.Must(t, err, next.markResults())
	for name, sent := range map[string]bool{"input": false, "result": true} {
		if info, err := os.Stat(next.path(name)); err != nil || info.ModTime().Equal(arrival) == sent {
			t.Errorf("%s should be sent back: %v; %v", name, sent, err)
		}
	}
}
