package pause

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestRollbackFromImage lets a second Pod, which knows nothing but the image,
// put the live program back.
func TestRollbackFromImage(t *testing.T) {
	for _, c := range []struct{ name, steps string }{{"mix", "800"}, {"shm", "20000"}, {"pairs", "10000"}} {
		t.Run(c.name, func(t *testing.T) {
			exe := build(t, c.name)
			want := reference(t, exe, c.steps)
			out := filepath.Join(t.TempDir(), "out")
			p := start(t, exe, out, c.steps)
			first, dir := newPod(t, nil, p)
			time.Sleep(20 * time.Millisecond)
			checkpoint(t, first, dir, 1)
			second := adopting(t, first, dir, p)
			time.Sleep(20 * time.Millisecond)
			for gen := range uint64(3) {
				r := rollBack(t, second, 1, gen+1)
				t.Logf("%d MB: %v", r.Bytes>>20, r.TimesMS)
				time.Sleep(20 * time.Millisecond)
			}
			// The next checkpoint is one of its own.
			checkpoint(t, second, dir, 2)
			rollBack(t, second, 2, 9)
			p.wait()
			got, err := os.ReadFile(out)
			if err != nil {
				t.Fatal(err)
			}
			if string(got) != want {
				t.Fatal("output differs from an undisturbed run")
			}
		})
	}
}
