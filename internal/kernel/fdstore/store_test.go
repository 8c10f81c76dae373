package fdstore

import (
	"errors"
	"os"
	"slices"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// lowerLimit sets our limit of descriptors for one test.
func lowerLimit(t *testing.T, n uint64) {
	var was unix.Rlimit
	must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &was))
	must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: n, Max: was.Max}))
	t.Cleanup(func() { must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &was)) })
}

// pipes keeps both ends of n pipes. Pipe i holds the byte i.
func pipes(t *testing.T, s *Store, n int) (read, write []*File) {
	for i := range n {
		var ends [2]int
		must(t, unix.Pipe2(ends[:], unix.O_NONBLOCK|unix.O_CLOEXEC))
		read, write = append(read, s.Keep(ends[0])), append(write, s.Keep(ends[1]))
		must(t, s.Trim())
		_, err := unix.Write(write[i].FD(), []byte{byte(i)})
		must(t, err)
	}
	return read, write
}

func TestMoreFilesThanTheLimit(t *testing.T) {
	lowerLimit(t, 128)
	before, err := os.ReadDir("/proc/self/fd")
	must(t, err)
	s := New(nil)
	read, write := pipes(t, s, 250)
	got := make([]byte, len(read))
	var g errgroup.Group
	for first := 0; first < len(read); first += 5 {
		g.Go(func() error {
			return s.With(t.Context(), read[first:first+5], func() (err error) {
				for i := first; i < first+5 && err == nil; i++ {
					_, err = unix.Read(read[i].FD(), got[i:i+1])
				}
				return err
			})
		})
	}
	must(t, g.Wait())
	for i, f := range read {
		pid, fd := f.Where()
		order, err := kernel.New(nil).Kcmp(pid, os.Getpid(), kernel.KcmpFile, uintptr(fd), uintptr(f.FD()))
		must(t, errors.Join(err, write[i].Close()))
		if n, err := unix.Read(f.FD(), make([]byte, 1)); got[i] != byte(i) || order != 0 || n != 0 || err != nil {
			t.Fatalf("pipe %d: byte %d, kcmp %d; after the other end was closed: %d, %v", i, got[i], order, n, err)
		}
		must(t, s.Trim())
	}
	must(t, s.Close())
	if after, err := os.ReadDir("/proc/self/fd"); err != nil || len(after) != len(before) {
		t.Errorf("%d descriptors, %d before: %v", len(after), len(before), err)
	}
}

// A shelf begins with a copy of our table, and must not keep its files open. It closes its own with the store.
func TestShelfKeepsNothingOpen(t *testing.T) {
	lowerLimit(t, 128)
	var other, kept [2]int
	must(t, errors.Join(unix.Pipe2(other[:], unix.O_NONBLOCK), unix.Pipe2(kept[:], unix.O_NONBLOCK)))
	s := New(nil)
	pipes(t, s, 20)
	must(t, s.Stow([]*File{s.Keep(kept[1])}))
	for i, closeWriter := range []func() error{func() error { return unix.Close(other[1]) }, s.Close} {
		fd := []int{other[0], kept[0]}[i]
		if _, err := unix.Read(fd, make([]byte, 1)); !errors.Is(err, unix.EAGAIN) {
			t.Errorf("read with a writer: %v", err)
		}
		must(t, closeWriter())
		if n, err := unix.Read(fd, make([]byte, 1)); n != 0 || err != nil {
			t.Errorf("read without a writer: %d, %v", n, err)
		}
		must(t, unix.Close(fd))
	}
}

func TestFileOfProcess(t *testing.T) {
	s := New(nil)
	defer func() { _ = s.Close() }()
	var ends [2]int
	must(t, unix.Pipe2(ends[:], unix.O_CLOEXEC))
	files := []*File{s.At(os.Getpid(), ends[0]), s.At(os.Getpid(), ends[1])}
	must(t, s.With(t.Context(), files, func() error { return s.Stow(files[:1]) }))
	must(t, errors.Join(unix.Close(ends[0]), unix.Close(ends[1])))
	if n, err := unix.Read(files[0].FD(), make([]byte, 1)); n != 0 || err != nil {
		t.Errorf("read of the stowed end: %d, %v", n, err)
	}
	gone := s.At(os.Getpid(), 1<<20)
	if fd, err := gone.FD(), s.Trim(); fd != -1 || !errors.Is(err, unix.EBADF) {
		t.Errorf("a closed descriptor gives %d, %v", fd, err)
	}
	if err := s.With(t.Context(), slices.Repeat([]*File{gone}, 2), func() error { return nil }); !errors.Is(err, unix.EBADF) {
		t.Errorf("borrowing it: %v", err)
	}
}
