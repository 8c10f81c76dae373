package lease

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/test/faketime"
)

// renewElsewhere writes what a holder on another node does, whose lock does not show here.
func renewElsewhere(t *testing.T, path string, skew time.Duration) {
	t.Helper()
	at := time.Now().Add(skew)
	if err := errors.Join(os.WriteFile(path, []byte(`{"boot":"other"}`), 0o600), os.Chtimes(path, at, at)); err != nil {
		t.Fatal(err)
	}
}

func TestLeaseOfAnotherNode(t *testing.T) {
	for skew, want := range map[time.Duration]time.Duration{0: leaseTime, time.Hour: leaseTime, -time.Hour: leastWatch} {
		path := filepath.Join(t.TempDir(), "lock")
		faketime.Test(t, func(t *testing.T) {
			var c Claimant
			var renewed time.Time
			for second := 0; ; second++ {
				if second <= 100 && second%5 == 0 {
					renewElsewhere(t, path, skew)
					renewed = time.Now()
				}
				if held, err := IsHeld(path); skew == 0 && held != (time.Since(renewed) < leaseTime) || err != nil {
					t.Fatalf("leased after %v: %v, %v", time.Since(renewed), held, err)
				}
				l, err := c.Take(path, func() {})
				if err == nil {
					if waited := time.Since(renewed); waited != want || second < 100 || l.Close() != nil {
						t.Errorf("with a skew of %v, taken %v after a renewal", skew, waited)
					}
					return
				} else if !errors.Is(err, statefile.ErrLocked) {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
		})
	}
}

func TestHolderNoticesATakeover(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	faketime.Test(t, func(t *testing.T) {
		var lost atomic.Bool
		l, err := new(Claimant).Take(path, func() { lost.Store(true) })
		if time.Sleep(time.Minute); err != nil || lost.Load() {
			t.Fatal(err, lost.Load())
		}
		renewElsewhere(t, path, 0)
		if time.Sleep(renewEvery + time.Second); !lost.Load() || l.Close() != nil {
			t.Error("it goes on")
		}
		if e, err := readEntry(path); err != nil || e.Boot != "other" {
			t.Errorf("it has ended the other's lease: %+v, %v", e, err)
		}
	})
}

func TestLeaseOnThisNode(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	want := func(when string, held bool) {
		t.Helper()
		if got, err := IsHeld(path); got != held || err != nil {
			t.Errorf("%s: leased %v, %v", when, got, err)
		}
	}
	l, err := new(Claimant).Take(path, func() {})
	if err != nil {
		t.Fatal(err)
	}
	text, _ := os.ReadFile(path)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	want("after its end", false)
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	want("through a mount with other locks", true)
	if err := os.WriteFile(path, bytes.Replace(text, []byte(`"started":`), []byte(`"started":1`), 1), 0o600); err != nil {
		t.Fatal(err)
	}
	want("after a crash", false)
}
