package pause

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// Only the first epoch writes the copies, and later ones have them all the same. The system's libraries are left out.
func TestInputsAreKeptOnce(t *testing.T) {
	path, text := filepath.Join(t.TempDir(), "mesh"), bytes.Repeat([]byte("a node\n"), 400000)
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	exe := build(t, "script")
	pod, images := newPod(t, nil, start(t, exe, "open 5 "+path, "wait", "wait done"))
	pod.cfg.KeepInputs, pod.files.KeepInputs, pod.files.Started = true, true, time.Now()
	for e := job.Epoch(1); e <= 3; e++ {
		checkpoint(t, pod, images, e)
		if err := os.Chtimes(path, time.Time{}, time.Now()); err != nil { // a touch does not cost the copy
			t.Fatal(err)
		}
	}
	r, err := images.Open(3, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer closeImage(r)
	if w := r.Written(); w.NewBytes > int64(len(text))/2 {
		t.Errorf("the third epoch wrote %d bytes", w.NewBytes)
	}
	kept := slices.DeleteFunc(slices.Clone(r.Manifest().Inputs), func(in image.Input) bool { return in.Copy == 0 })
	if len(kept) != 2 || kept[0].Path != exe || kept[1].Path != path {
		t.Fatalf("kept: %+v", kept)
	}
	f, err := os.Create(path + ".copy")
	if err = errors.Join(err, r.CopyInput(t.Context(), &kept[1], f), f.Close()); err != nil {
		t.Fatal(err)
	}
	wantFile(t, f.Name(), string(text))
}

func TestRollbackAfterRebuild(t *testing.T) {
	exe := build(t, "script")
	pod, images := newPod(t, nil, start(t, exe, "wait", "wait done"))
	checkpoint(t, pod, images, 1)
	if err := errors.Join(os.Remove(exe), os.WriteFile(exe, []byte("rebuilt"), 0o700)); err != nil {
		t.Fatal(err)
	}
	rollBack(t, pod, 1, 1)
	rollBack(t, pod, 1, 2)
	checkpoint(t, pod, images, 2)
	checkpoint(t, pod, images, 3)
	rollBack(t, pod, 3, 3)
	wantFile(t, exe, "rebuilt")
}
