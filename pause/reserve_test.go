package pause

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// limitedTo returns the files of a machine on which our control group has free bytes left.
func limitedTo(t *testing.T, free int64) fstest.MapFS {
	t.Helper()
	dir, all := t.TempDir(), fstest.MapFS{}
	for name, text := range map[string]string{
		"/proc/meminfo":         "MemTotal: 99000000 kB\nMemAvailable: 90000000 kB\n",
		"/proc/self/mountinfo":  "1 1 0:1 / " + dir + " rw - cgroup2 none rw\n",
		"/proc/self/cgroup":     "0::/\n",
		dir + "/memory.max":     fmt.Sprint(1<<30 + free),
		dir + "/memory.current": fmt.Sprint(1 << 30),
		dir + "/memory.stat":    "",
	} {
		all[name[1:]] = &fstest.MapFile{Data: []byte(text)}
	}
	return all
}

// TestWarningOfForkedMemory: four processes that share 20 MB need 80 MB after a restart.
func TestWarningOfForkedMemory(t *testing.T) {
	exe := build(t, "family")
	for limitKB, warns := range map[int]bool{60_000: true, 120_000: false} {
		pod, dir := newPod(t, nil, start(t, exe))
		files := limitedTo(t, 1<<30)
		files["proc/meminfo"].Data = fmt.Appendf(nil, "MemTotal: %d kB\nMemAvailable: 1000000 kB\n", limitKB)
		newPool(pod, files, func(...int) int64 { return 1 << 30 })
		notes := writeCheckpoint(t, pod, dir, 1).Stay.Notes
		if strings.Contains(strings.Join(notes, ""), "a restart needs more memory") != warns {
			t.Errorf("with %d kB: %q", limitKB, notes)
		}
	}
}

// TestPodsShareMemory: there is room for the copy of one pod, but not for those of three at once, nor
// for a copy beside images in memory.
func TestPodsShareMemory(t *testing.T) {
	limit, exe := limitedTo(t, 88<<20), build(t, "big")
	for _, c := range []struct {
		pods            int
		inMemory, tight bool
	}{{pods: 3, tight: true}, {pods: 1}, {pods: 1, inMemory: true, tight: true}} {
		var pods []*Pod
		for range c.pods {
			pod, _ := newPodBacked(t, nil, BackingCopy, start(t, exe, "16", "0"))
			pod.cfg.ImagesInMemory = c.inMemory
			pod.cfg.Lingered = func(time.Duration) {}
			newPool(pod, limit, nil)
			if _, err := pod.Freeze(testCtx(t), 1); err != nil {
				t.Fatal(err)
			}
			pods = append(pods, pod)
		}
		for _, pod := range pods {
			if _, err := pod.CaptureSend(testCtx(t), 1); err != nil || (pod.Copies() < 16<<20) != c.tight {
				t.Errorf("%+v: copies take %d bytes: %v", c, pod.Copies(), err)
			}
		}
		for _, pod := range pods { // which withdraws the claims
			if err := pod.Abandon(testCtx(t), 1); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestSkippedWithoutMemory: a checkpoint whose buffers have no room takes nothing, and says why.
func TestSkippedWithoutMemory(t *testing.T) {
	p := start(t, build(t, "big"), "16", "0")
	pod, dir := newPod(t, nil, p)
	limit := limitedTo(t, 8<<20)
	newPool(pod, limit, nil)
	var no *Refusal
	if _, err := capture(testCtx(t), pod, 1); !errors.As(err, &no) || !no.Retry || !strings.Contains(err.Error(), "ask for more memory") {
		t.Errorf("got %v, want a refusal", err)
	}
	if forks := copies(t, p); len(forks) > 0 || pod.Copies() > 0 {
		t.Errorf("it took the forks %v and %d bytes", forks, pod.Copies())
	}
	if err := pod.Abandon(testCtx(t), 1); err != nil {
		t.Fatal(err)
	}
	runsFree(t, p.pid(), "after the refusal")
	maps.Copy(limit, limitedTo(t, 1<<30))
	checkpoint(t, pod, dir, 2)
}

// TestImageInMemory: an image on tmpfs stops as soon as its rest has no room, although the next write has.
func TestImageInMemory(t *testing.T) {
	top, err := os.MkdirTemp("/dev/shm", "lam-test")
	if err != nil {
		t.Skipf("no file system in memory: %v", err)
	}
	dir, err := image.OpenJob(top, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(dir.Close(), os.RemoveAll(top)) })
	if !dir.InMemory() {
		t.Skip("/dev/shm is not in memory")
	}
	pod, _ := newPodBacked(t, nil, BackingCopy, start(t, build(t, "big"), "24", "0"))
	if _, err := capture(testCtx(t), pod, 1); err != nil {
		t.Fatal(err)
	}
	const never = 1000
	for _, shortFrom := range []int{1, 3, never} {
		checks, taken := 0, int64(0)
		memory := func() (left, size int64, err error) {
			files, _ := filepath.Glob(top + "/*/*/*")
			for _, name := range files {
				if st, err := os.Stat(name); err == nil {
					taken = max(taken, st.Size())
				}
			}
			if checks++; checks >= shortFrom {
				return 20 << 20, 100 << 20, nil
			}
			return 32 << 20, 100 << 20, nil
		}
		_, err := pod.Write(testCtx(t), 1, dir, image.Options{Memory: memory}, Extra{})
		if shortFrom == never && err != nil || shortFrom != never && (!errors.Is(err, unix.ENOSPC) || taken > 1<<20) {
			t.Errorf("memory is short from check %d on: after %d checks and %d bytes: %v", shortFrom, checks, taken, err)
		}
		if shortFrom == never && taken < 8<<20 {
			t.Errorf("a whole image shows as %d bytes", taken)
		}
	}
}
