package intercept

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// TestPeeksAreCurrentAndBounded: a kept entry shows a descriptor as it is now, and an error once it is closed.
func TestPeeksAreCurrentAndBounded(t *testing.T) {
	r := Thread{worker: &worker{peeks: peeks{}}}
	defer r.worker.peeks.dropAll()
	f, err := os.Create(t.TempDir() + "/f")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for i := range 2 * mostPeeks {
		fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 500+i)
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range []int64{7, 1 << 20} {
			if _, err := f.Seek(at, 0); err != nil {
				t.Fatal(err)
			}
			if info, err := r.FDInfo(os.Getpid(), fd); err != nil || info.Pos != at {
				t.Fatalf("at %d: %+v, %v", at, info, err)
			}
		}
		if _ = unix.Close(fd); i == 0 {
			if _, err := r.FDInfo(os.Getpid(), fd); err == nil {
				t.Errorf("descriptor %d seems open", fd)
			}
		}
	}
	if len(r.worker.peeks) != mostPeeks {
		t.Errorf("%d entries are open, want %d", len(r.worker.peeks), mostPeeks)
	}
}
