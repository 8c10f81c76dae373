package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/faketime"
)

// TestDiskThatFails: a write waits until the disk takes it, and tells so. What is there
// already is not written again, so that raft can start meanwhile.
func TestDiskThatFails(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	faketime.Test(t, func(t *testing.T) {
		s, err := Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = s.Close() }()
		if err := s.SetUint64([]byte("term"), 7); err != nil {
			t.Fatal(err)
		}
		mended := time.Now().Add(10 * time.Second)
		s.Obstruct(func() error {
			if time.Now().Before(mended) {
				return syscall.EIO
			}
			return nil
		})
		if err := s.SetUint64([]byte("term"), 7); err != nil || !time.Now().Before(mended) {
			t.Errorf("the same value: %v", err)
		}
		stored := make(chan error, 1)
		go func() { stored <- s.StoreLog(entry(1)) }()
		time.Sleep(4 * time.Second)
		if d, why := s.Waiting(); d != 4*time.Second || !errors.Is(why, syscall.EIO) {
			t.Errorf("after 4 s: %v, %v", d, why)
		}
		var got raft.Log
		if err := s.GetLog(1, &got); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("not stored yet: %v", err)
		}
		if err := errors.Join(<-stored, s.GetLog(1, &got)); err != nil {
			t.Error(err)
		}
		if d, why := s.Waiting(); d != 0 || why != nil {
			t.Errorf("in the end: %v, %v", d, why)
		}
	})
}

// smallDisk returns the directory of a new file system of that size, which is mounted
// nowhere.
func smallDisk(t *testing.T, size string) string {
	fs, err := unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		t.Skipf("a disk of its own needs privilege: %v", err)
	}
	defer func() { _ = unix.Close(fs) }()
	if err := errors.Join(unix.FsconfigSetString(fs, "size", size), unix.FsconfigCreate(fs)); err != nil {
		t.Fatal(err)
	}
	disk, err := unix.Fsmount(fs, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(disk) })
	return fmt.Sprintf("/proc/self/fd/%d", disk)
}

// TestFullDisk: the log has its room, also when others have taken all the rest, and a
// Store that is opened then can write.
func TestFullDisk(t *testing.T) {
	dir := smallDisk(t, "32m")
	path := filepath.Join(dir, "log")
	s := open(t, path)
	if err := os.WriteFile(filepath.Join(dir, "others"), make([]byte, 64<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
	write := func(from uint64) {
		t.Helper()
		for i := from; i < from+100; i++ {
			l := entry(i)
			l.Data = make([]byte, 64<<10)
			done := make(chan error, 1)
			go func() { done <- s.StoreLog(l) }()
			select {
			case err := <-done:
				if err != nil {
					t.Fatal(err)
				}
			case <-time.After(20 * time.Second):
				_, why := s.Waiting()
				t.Fatalf("entry %d waits: %v", i, why)
			}
		}
	}
	write(1)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = open(t, path)
	write(101)
}

// TestDiskThatIsReadOnlyAtFirst: once it can be written, the first try stores an entry, and the
// file is locked as before.
func TestDiskThatIsReadOnlyAtFirst(t *testing.T) {
	dir := smallDisk(t, "32m")
	path := filepath.Join(dir, "log")
	if err := open(t, path).Close(); err != nil {
		t.Fatal(err)
	}
	set := func(attr unix.MountAttr) {
		t.Helper()
		if err := unix.MountSetattr(unix.AT_FDCWD, dir, 0, &attr); err != nil {
			t.Skipf("this kernel cannot make it read-only: %v", err)
		}
	}
	set(unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	s := open(t, path)
	if !s.disk.readOnly.Load() {
		t.Fatal("the disk can be written")
	}
	set(unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY})
	tries := 0
	s.Obstruct(func() error { tries++; return nil })
	if err := s.StoreLog(entry(1)); err != nil || tries != 1 {
		t.Errorf("%v after %d tries", err, tries)
	}
	other, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Close() }()
	if err := unix.Flock(int(other.Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
		t.Errorf("another process gets the lock: %v", err)
	}
}
