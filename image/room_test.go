package image

import (
	"crypto/rand"
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// TestRoomInMemory: images on a file system in memory leave a batch job the memory that it has
// left, whatever the file system says.
func TestRoomInMemory(t *testing.T) {
	open := func() *JobDir {
		top, err := os.MkdirTemp("/dev/shm", "lam-test")
		if err != nil {
			t.Skipf("no file system in memory: %v", err)
		}
		t.Cleanup(func() { _ = os.RemoveAll(top) })
		s, err := OpenStore(top)
		if err != nil {
			t.Fatal(err)
		}
		d, err := s.CreateJob(7, -1, -1)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = errors.Join(d.Close(), s.Close()) })
		return d
	}
	from, to := open(), open()
	var fs unix.Statfs_t
	if err := unix.Statfs(from.Path(), &fs); err != nil || fs.Type != unix.TMPFS_MAGIC {
		t.Skipf("/dev/shm is not in memory: %v", err)
	}
	const limit = 100 << 20
	short := func() (int64, int64, error) { return limit / 20, limit, nil }
	enough := func() (int64, int64, error) { return limit / 10, limit, nil }
	refused := func(what string, d *JobDir, err error) {
		t.Helper()
		if err = d.Explain(err); !errors.Is(err, unix.ENOSPC) || !strings.Contains(err.Error(), d.Path()+" is in memory") {
			t.Errorf("%s: %v", what, err)
		}
	}
	_, err := tryWrite(from, testID, Options{Modest: true, Memory: short}, 1)
	refused("written", from, err)
	written := writeTest(t, from, testID, Options{Modest: true, Memory: enough}, 1)

	for _, memory := range []Memory{short, enough} {
		r, err := to.Receive(testID.Epoch, testID.Pod, written)
		if err != nil {
			t.Fatal(err)
		}
		r.Modest(memory)
		name := r.Missing()[0]
		f, err := from.OpenFile(testID.Epoch, testID.Pod, name)
		if err != nil {
			t.Fatal(err)
		}
		err = r.File(t.Context(), name, f)
		if left, _, _ := memory(); left == limit/20 {
			refused("received", to, err)
		} else if err != nil {
			t.Error(err)
		}
		if err := errors.Join(f.Close(), r.Abort()); err != nil {
			t.Error(err)
		}
	}

	unknown := errors.New("no idea")
	_, err = tryWrite(to, testID, Options{Modest: true, Memory: func() (int64, int64, error) { return 0, 0, unknown }}, 1)
	if err = to.Explain(err); !errors.Is(err, unknown) || errors.Is(err, unix.ENOSPC) {
		t.Errorf("memory that nobody knows: %v", err)
	}

	// Another image takes the memory while this one comes.
	f, err := os.Create(to.Path() + "/part")
	if err != nil {
		t.Fatal(err)
	}
	asked := 0
	r := &Receiver{job: to}
	r.Modest(func() (int64, int64, error) {
		if asked++; asked > 1 {
			return short()
		}
		return limit, limit, nil
	})
	const size = 3 * roomBytes
	_, err = r.take(t.Context(), f, "part", size, io.LimitReader(rand.Reader, size))
	refused("received beside another one", to, err)
	if err := f.Close(); err != nil {
		t.Error(err)
	}
}

// TestSpace: what is said of the free room is what a checkpoint gets: it fits, and not a
// byte more.
func TestSpace(t *testing.T) {
	top, err := os.MkdirTemp("/dev/shm", "lam-test")
	if err != nil {
		t.Skipf("no file system in memory: %v", err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(top) })
	s, err := OpenStore(top)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	var fs unix.Statfs_t
	if err := unix.Statfs(top, &fs); err != nil || fs.Type != unix.TMPFS_MAGIC {
		t.Skipf("/dev/shm is not in memory: %v", err)
	}
	const size = 1 << 20
	for _, c := range []struct{ left, free int64 }{{size / 2, size/2 - size/20}, {size / 30, 0}} {
		memory := func() (int64, int64, error) { return c.left, size, nil }
		got, err := s.Space(memory)
		if want := (Space{Free: uint64(c.free), Size: size}); err != nil || got != want {
			t.Errorf("%d bytes left: %+v, %v; want %+v", c.left, got, err, want)
		}
		if err := newGauge(s.jobs).admit(Options{Memory: memory}, 0, c.free); err != nil && c.free > 0 {
			t.Errorf("%d bytes do not fit: %v", c.free, err)
		}
		if err := newGauge(s.jobs).admit(Options{Memory: memory}, 0, c.free+1); !errors.Is(err, unix.ENOSPC) {
			t.Errorf("%d bytes fit: %v", c.free+1, err)
		}
	}
	unknown := errors.New("no idea")
	if _, err := s.Space(func() (int64, int64, error) { return 0, 0, unknown }); !errors.Is(err, unknown) {
		t.Errorf("memory that nobody knows: %v", err)
	}
	disk, err := OpenStore(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = disk.Close() })
	if got, err := disk.Space(nil); err != nil || got.Size == 0 || got.Free >= got.Size {
		t.Errorf("a disk: %+v, %v", got, err)
	}
}
