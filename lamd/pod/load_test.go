package pod

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/tier"
)

// awaitLoaded waits until a pod that loads has executed the program of its rank.
func (p *testPod) awaitLoaded(exe string) {
	p.h.t.Helper()
	for deadline := time.Now().Add(runLimit); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		var st podapi.Status
		if err := p.call(p.h.t.Context(), "GET", podapi.PathStatus, nil, &st); err != nil {
			p.h.t.Fatal(err)
		}
		kids, _ := procfs.Children(st.InitPID) // none before pod-init is there
		for _, pid := range kids {
			if s, err := procfs.ReadThreadStat(pid); err == nil && s.Comm == filepath.Base(exe) {
				return
			}
		}
	}
	p.h.t.Fatalf("no rank is built:\n%s", p.h.logOf(p.index))
}

// TestLoad has ranks built before their files are back. That work is used, unless a file that
// they have mapped changes meanwhile, or their image is replaced; a pod that is ended in between leaves nothing.
func TestLoad(t *testing.T) {
	tier.Cluster(t)
	inCluster(t, func(t *testing.T) {
		exe := filepath.Join(t.TempDir(), "ring") // of this test alone, which changes it
		if program, err := os.ReadFile(compile(t, "ring")); err != nil || os.WriteFile(exe, program, 0o755) != nil {
			t.Fatalf("no copy of the program: %v", err)
		}
		argv := []string{exe, "600", "20000", "20", "2000"}
		want := undisturbed(t, 2, 1, argv...)
		h := newHarness(t, 2, 1, argv...)
		h.startAll()
		h.pods[0].waitOutput(0, "step 40 ")
		h.checkpoint(1)
		const again = "memory goes back after the files"

		h.meanwhile = func() { h.pods[1].awaitLoaded(exe) }
		h.lose(1)
		h.recover(0, 1)
		if log := h.logOf(0) + h.logOf(1); strings.Contains(log, again) {
			t.Errorf("the load was of no use:\n%s", log)
		}

		h.meanwhile = func() {
			h.pods[1].awaitLoaded(exe)
			if err := os.Chmod(exe, 0o555); err != nil {
				t.Fatal(err)
			}
		}
		h.lose(1)
		h.recover(1, 1)
		if log := h.logOf(1); !strings.Contains(log, again) || !strings.Contains(log, "a mapped file has changed") {
			t.Errorf("a change of the program is not seen:\n%s", log)
		}

		h.meanwhile = func() {
			h.pods[1].awaitLoaded(exe)
			at := filepath.Join(h.dir, "images1", "1", "pod1")
			if err := os.Rename(at, at+".damaged"); err != nil {
				t.Fatal(err)
			}
			h.copyImages(1, 1)
		}
		h.lose(1)
		h.recover(1, 1)
		if log := h.logOf(1); !strings.Contains(log, "it was set aside") {
			t.Errorf("ranks are from an image that failed its check:\n%s", log)
		}

		h.lose(1)
		h.load(0, 1)
		h.pods[1].awaitLoaded(exe)
		h.pods[1].kill()
		h.meanwhile = nil
		h.recover(1, 1)

		wantOK(t, h.waitAll(runLimit), 2)
		if got := h.pods[0].output(0, 1); got != want {
			t.Errorf("output differs:\n%s\nwant\n%s", got, want)
		}
	})
}
