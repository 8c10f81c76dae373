package fdkind

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/formattest"
)

// TestLeaseThatIsBeingBroken: RHEL 8 shows the same line in /proc, whoever asks for the file.
func TestLeaseThatIsBeingBroken(t *testing.T) {
	for want, access := range map[string]int{image.ToReader: unix.O_RDONLY, image.ToWriter: unix.O_WRONLY} {
		file, err := os.Create(filepath.Join(t.TempDir(), "leased"))
		formattest.Must(t, err)
		defer file.Close()
		_, err = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
		formattest.Must(t, err)
		if _, err := unix.Open(file.Name(), access|unix.O_NONBLOCK, 0); !errors.Is(err, unix.EWOULDBLOCK) {
			t.Fatalf("the open that breaks the lease: %v", err)
		}
		o := &Descriptor{
			Info: &procfs.FDInfo{Flags: unix.O_RDWR, Locks: []string{"1: LEASE  BREAKING  READ  7 08:01:5 0 EOF"}},
			Dup:  func() (int, error) { return unix.Dup(int(file.Fd())) },
		}
		formattest.Must(t, o.ReadLease())
		if o.Lease == nil || o.Lease.Yields != want || !o.Lease.Write {
			t.Errorf("got %+v, want a lease for writing that yields to a %s", o.Lease, want)
		}
	}
}
