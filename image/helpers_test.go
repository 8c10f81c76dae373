package image

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

func helperProgram() ([]byte, Helper) {
	program := append(pages(1, 300, 7), "an odd end"...)
	return program, Helper{Path: "/bin/lam", Size: int64(len(program)), Copy: xxh3.Hash(program)}
}

func writeWithHelper(t *testing.T, d *JobDir, e job.Epoch, pod job.PodIndex) job.Written {
	t.Helper()
	program, h := helperProgram()
	w, err := d.Create(Identity{Job: d.id, Epoch: e, Pod: pod, Incarnation: 1}, Options{})
	formattest.Must(t, err)
	formattest.Must(t, w.Helper(t.Context(), &h, bytes.NewReader(program)))
	written, err := w.Commit(t.Context(), &Manifest{Helpers: []Helper{h}})
	formattest.Must(t, err)
	return written
}

func wantHelper(t *testing.T, d *JobDir, e job.Epoch, pod job.PodIndex) {
	t.Helper()
	program, _ := helperProgram()
	r, err := d.Open(e, pod)
	f, ferr := os.Create(t.TempDir() + "/lam")
	formattest.Must(t, err, ferr)
	formattest.Must(t, r.VerifyDigests(t.Context()), r.CopyHelper(t.Context(), &r.Manifest().Helpers[0], f), f.Close(), r.Close())
	if got, err := os.ReadFile(f.Name()); err != nil || !bytes.Equal(got, program) {
		t.Errorf("epoch %d pod %d has another program: %v", e, pod, err)
	}
}

func wantCopies(t *testing.T, d *JobDir, want int) {
	t.Helper()
	var copies []os.FileInfo
	formattest.Must(t, filepath.Walk(d.Path(), func(_ string, info os.FileInfo, err error) error {
		if err == nil && info.Name()[0] == 'x' && !slices.ContainsFunc(copies, func(c os.FileInfo) bool { return os.SameFile(c, info) }) {
			copies = append(copies, info)
		}
		return err
	}))
	if len(copies) != want {
		t.Errorf("%d copies of the program, want %d", len(copies), want)
	}
}

func TestHelperIsStoredOnceForAJob(t *testing.T) {
	nodes, shared := []*JobDir{testDir(t), testDir(t), testDir(t), testDir(t)}, testDir(t)
	for e := job.Epoch(1); e <= 2; e++ {
		var written []job.Written
		for pod, node := range nodes {
			written = append(written, writeWithHelper(t, node, e, job.PodIndex(pod)))
			if wantCopies(t, node, 1); (written[pod].NewBytes == written[pod].Size()) != (e == 1) {
				t.Errorf("epoch %d wrote %d of %d bytes", e, written[pod].NewBytes, written[pod].Size())
			}
		}
		var all sync.WaitGroup
		for pod, node := range nodes {
			all.Go(func() {
				if n, err := node.Copy(t.Context(), shared, e, job.PodIndex(pod), written[pod], CopyOptions{}); err != nil || e > 1 && n > PageSize {
					t.Errorf("epoch %d pod %d: copied %d bytes: %v", e, pod, n, err)
				}
			})
		}
		all.Wait()
		wantCopies(t, shared, 1)
	}
	formattest.Must(t, shared.Remove(1))
	for pod := range nodes {
		wantHelper(t, shared, 2, job.PodIndex(pod))
	}
	formattest.Must(t, shared.Remove(2))
	wantCopies(t, shared, 0)
}

func TestDamagedHelperIsNotShared(t *testing.T) {
	_, h := helperProgram()
	node, other := testDir(t), testDir(t)
	for _, d := range []*JobDir{node, other} {
		f, err := os.OpenFile(filepath.Join(writeWithHelper(t, d, 1, 0).Dir, helperPart(h.Copy).name()), os.O_WRONLY, 0)
		formattest.Must(t, err)
		_, err = f.WriteAt([]byte("damage"), 10*PageSize)
		formattest.Must(t, err, f.Close())
	}
	_, err := node.Copy(t.Context(), other, 2, 1, writeWithHelper(t, node, 2, 1), CopyOptions{})
	formattest.Must(t, err)
	wantHelper(t, node, 2, 1)
	wantHelper(t, other, 2, 1)
}

func TestImageWithoutRoomForItsHelper(t *testing.T) {
	program, h := helperProgram()
	for failing := 1; ; failing++ {
		d, calls := testDir(t), 0
		d.step = func(op string) error {
			if strings.HasSuffix(op, ".pages") {
				if calls++; calls >= failing {
					return unix.ENOSPC
				}
			}
			return nil
		}
		w, err := d.Create(Identity{Job: d.id, Epoch: 1}, Options{})
		formattest.Must(t, err)
		if err = w.Helper(t.Context(), &h, bytes.NewReader(program)); err == nil && failing > 4 {
			formattest.Must(t, w.Abort())
			return
		}
		if !errors.Is(err, unix.ENOSPC) {
			t.Fatalf("step %d: %v", failing, err)
		}
		_, err = w.Commit(t.Context(), &Manifest{Helpers: []Helper{{Path: h.Path, Size: h.Size}}})
		formattest.Must(t, err)
		wantCopies(t, d, 0)
	}
}
