package process

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// TestWatch: watches get their numbers and masks whether or not the kernel lets us
// choose the next number, and the program is told of a file that has grown, and of
// nothing else.
func TestWatch(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"same", "grown"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("text"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("nowhere", filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	var st, link unix.Stat_t
	if err := unix.Lstat(filepath.Join(dir, "link"), &link); err != nil {
		t.Fatal(err)
	}
	if err := unix.Stat(dir, &st); err != nil {
		t.Fatal(err)
	}
	want := []image.Watch{
		{WD: 3, Mask: unix.IN_MODIFY | unix.IN_ONESHOT, Path: filepath.Join(dir, "same"), Size: 4},
		{WD: 700, Mask: unix.IN_MODIFY | unix.IN_CLOSE, Path: filepath.Join(dir, "grown"), Size: 2},
		{WD: 701, Mask: unix.IN_DELETE_SELF, Path: filepath.Join(dir, "link")},
		{WD: 702, Mask: unix.IN_CREATE | unix.IN_EXCL_UNLINK, Path: dir, MtimeNS: st.Mtim.Nano()},
	}
	for name, sys := range map[string]*kernel.Sys{
		"chosen": nil,
		"counted": kernel.New(func(op string, _ int) unix.Errno {
			return map[string]unix.Errno{"ioctl inotify_ioc_setnextwd": unix.ENOTTY}[op]
		}),
	} {
		t.Run(name, func(t *testing.T) {
			x := &Descriptions{
				Sys: sys, Want: []image.Description{{Kind: image.FDInotify, Watches: want}},
				Note: func(n job.Note) { t.Error(n) },
			}
			defer x.Close()
			if err := x.Make(1); err != nil {
				t.Fatal(err)
			}
			if err := x.Watch(); err != nil {
				t.Fatal(err)
			}
			text, err := os.ReadFile("/proc/self/fdinfo/" + strconv.Itoa(x.FD(1)))
			if err != nil {
				t.Fatal(err)
			}
			info, err := procfs.ParseFDInfo(text)
			if err != nil {
				t.Fatal(err)
			}
			have := map[int]uint32{}
			for _, w := range info.Watches {
				have[w.WD] = w.Mask
				if w.WD == 701 && w.File.Ino != link.Ino {
					t.Error("what the link leads to is watched, not the link")
				}
			}
			if d := cmp.Diff(map[int]uint32{3: want[0].Mask, 700: want[1].Mask, 701: want[2].Mask, 702: want[3].Mask}, have); d != "" {
				t.Error(d)
			}
			buf := make([]byte, 4096)
			n, err := unix.Read(x.FD(1), buf)
			if err != nil || n != unix.SizeofInotifyEvent || buf[0] != 700&0xff || buf[4] != unix.IN_MODIFY {
				t.Errorf("events %v, %v", buf[:max(n, 0)], err)
			}
		})
	}
}
