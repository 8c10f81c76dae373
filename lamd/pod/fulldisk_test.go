package pod

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// TestFullDisk: the leader hears by the code of the answer that there is no room for
// an image, and gives an older one up for it.
func TestFullDisk(t *testing.T) {
	inCluster(t, func(t *testing.T) {
		h := newHarness(t, 1, 1, "/bin/sleep", "1000")
		images := filepath.Join(h.dir, "images0")
		if err := os.Mkdir(images, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount("tmpfs", images, "tmpfs", 0, "size=64k"); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = unix.Unmount(images, unix.MNT_DETACH) }()
		h.startAll()
		if err := os.WriteFile(filepath.Join(images, "others"), make([]byte, 1<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
			t.Fatalf("the disk is not full: %v", err)
		}
		if err := h.tryCheckpoint(1); apierror.CodeOf(err) != apierror.NoSpace {
			t.Errorf("%q: %v", apierror.CodeOf(err), err)
		}
		h.pods[0].kill()
	})
}

// TestDiskComesBack: images leave some room to others. Neither a disk that has no more than
// that nor one that is read-only harms the ranks, the user hears which it is, and the next
// checkpoint succeeds when the disk is well again.
func TestDiskComesBack(t *testing.T) {
	inCluster(t, func(t *testing.T) {
		h := newHarness(t, 1, 1, "/bin/sleep", "1000")
		images := filepath.Join(h.dir, "images0")
		if err := os.Mkdir(images, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount("tmpfs", images, "tmpfs", 0, "size=64m"); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = unix.Unmount(images, unix.MNT_DETACH) }()
		h.startAll()
		try := func(e job.Epoch) error {
			h.header.Attempt++
			err := h.tryCheckpoint(e)
			if err == nil {
				return nil
			}
			_, gone := h.each(h.all(), func(*testPod) podapi.PhaseRequest { return podapi.PhaseRequest{Op: podapi.OpAbandon, Epoch: e} })
			if gone != nil {
				t.Errorf("abandon: %v", gone)
			}
			return err
		}
		others := filepath.Join(images, "others")
		if err := os.WriteFile(others, make([]byte, 62<<20), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := try(1); apierror.CodeOf(err) != apierror.NoSpace || !strings.Contains(err.Error(), images+" is too full") {
			t.Errorf("2 of 64 MB are free: %v", err)
		}
		if err := os.Remove(others); err != nil {
			t.Fatal(err)
		}
		if err := try(2); err != nil {
			t.Errorf("there is room again: %v", err)
		}
		if err := unix.Mount("", images, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""); err != nil {
			t.Fatal(err)
		}
		if err := try(3); err == nil || !strings.Contains(err.Error(), images+" is read-only") {
			t.Errorf("a read-only disk: %v", err)
		}
		if err := unix.Mount("", images, "", unix.MS_REMOUNT, ""); err != nil {
			t.Fatal(err)
		}
		if err := try(4); err != nil {
			t.Errorf("it can be written again: %v", err)
		}
		h.pods[0].kill()
	})
}
