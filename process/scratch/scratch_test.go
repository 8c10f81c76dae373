package scratch

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// node is a directory of scratch files with its images.
type node struct {
	*testing.T
	dir, images string
	tracker     Tracker
	epoch       job.Epoch
	image       *image.Reader
	busy        bool // the files count as open for writing

	read, stored int64 // bytes, by the last checkpoint
	hold         string
}

func newNode(t *testing.T, parent string) *node {
	dir, err := os.MkdirTemp(parent, "scratch")
	formattest.Must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return &node{T: t, dir: dir, images: t.TempDir()}
}

// write changes a file, and waits for the next tick of the clock of file times.
func (n *node) write(name string, offset int64, data []byte) {
	f, err := os.OpenFile(filepath.Join(n.dir, name), os.O_WRONLY|os.O_CREATE, 0o600)
	formattest.Must(n.T, err)
	_, err = f.WriteAt(data, offset)
	var st unix.Stat_t
	formattest.Must(n.T, err, unix.Fstat(int(f.Fd()), &st), f.Close())
	for kind := filesys.KindAt(n.dir); !kind.InMemory() && !isDated(&st, kind); {
		time.Sleep(time.Millisecond)
	}
}

func (n *node) bytesRead() (count int64) {
	text, err := os.ReadFile("/proc/self/io")
	formattest.Must(n.T, err)
	_, err = fmt.Sscanf(string(text), "rchar: %d", &count)
	formattest.Must(n.T, err)
	return count
}

// checkpoint calls resumed between the stall and the writing.
func (n *node) checkpoint(resumed ...func()) error {
	before, s, m := n.bytesRead(), n.tracker.Begin(), &image.Manifest{}
	defer s.Close()
	paths, err := filepath.Glob(n.dir + "/*")
	for _, path := range paths {
		var st unix.Stat_t
		formattest.Must(n.T, err, unix.Lstat(path, &st))
		m.Places = append(m.Places, image.Place{Path: path, Size: st.Size, Data: s.Add("", path, &st, n.busy), Times: &[2]int64{0, st.Mtim.Nano()}})
	}
	n.hold, err = s.Capture(n.Context(), "", false)
	formattest.Must(n.T, err)
	if len(s.spool.head) > spoolMemory {
		n.Errorf("%d bytes are in memory", len(s.spool.head))
	}
	if len(resumed) > 0 && n.hold == "" {
		resumed[0]()
	}
	n.epoch++
	w, err := image.CreateAt(fmt.Sprint(n.images, "/", n.epoch), image.Identity{Job: 1, Epoch: n.epoch}, image.Options{})
	if formattest.Must(n.T, err); n.image != nil {
		formattest.Must(n.T, w.Base(n.image))
	}
	if err := s.Store(n.Context(), "", w); err != nil {
		return errors.Join(err, w.Abort())
	}
	written, err := w.Commit(n.Context(), m)
	formattest.Must(n.T, err)
	n.read, n.stored = n.bytesRead()-before, written.NewBytes
	r, err := image.OpenAt(written.Dir)
	formattest.Must(n.T, err)
	n.Cleanup(func() { _ = r.Close() })
	s.Settle(r)
	n.image = r
	n.tracker.Commit(s)
	return nil
}

// wantRestored restores all files, and checks one.
func (n *node) wantRestored(name string, want []byte) {
	n.Helper()
	for _, at := range n.image.Manifest().Places {
		formattest.Must(n.T, (&Restorer{Pages: n.image.Scratch()}).Restore(n.Context(), &at))
	}
	if got, err := os.ReadFile(filepath.Join(n.dir, name)); err != nil || !bytes.Equal(got, want) {
		n.Errorf("%s differs: %d bytes, want %d: %v", name, len(got), len(want), err)
	}
}

func pattern(size int) []byte { return bytes.Repeat([]byte("0123456789a"), size/11+1) }

// disk is on a disk even where /tmp is in memory.
const disk = "/var/tmp"

func TestUnchangedDataIsNeitherReadNorStored(t *testing.T) {
	const little = 1 << 20
	n, data := newNode(t, disk), pattern(image.SpareLimit)
	n.write("large", 0, data)
	formattest.Must(t, n.checkpoint())
	n.write("large", 5000, []byte("new"))
	copy(data[5000:], "new")
	formattest.Must(t, os.Rename(n.dir+"/large", n.dir+"/renamed"))
	for i := range 10 { // more than an image has files
		n.write(fmt.Sprint("small", i), 0, []byte("x"))
		if formattest.Must(t, n.checkpoint()); n.stored > little || i > 0 && n.read > little {
			t.Fatalf("checkpoint %d read %d bytes and stored %d", n.epoch, n.read, n.stored)
		}
	}
	formattest.Must(t, os.Truncate(n.dir+"/renamed", 0), os.Truncate(n.dir+"/small0", 0))
	n.wantRestored("renamed", data)
	n.wantRestored("small0", []byte("x"))
}

func TestChangeAfterTheStall(t *testing.T) {
	for _, busy := range []bool{true, false} {
		n, data := newNode(t, disk), pattern(spoolMemory+5000)
		spoil := func() { n.write("f", spoolMemory, []byte("late")) }
		n.write("f", 0, data)
		if n.busy = busy; !busy {
			if err := n.checkpoint(spoil); !errors.Is(err, ErrChanged) {
				t.Fatalf("a closed file that changed: %v", err)
			}
			n.write("f", 0, data)
		}
		formattest.Must(t, n.checkpoint(spoil))
		n.wantRestored("f", data)
	}
}

func TestHolesAndLengths(t *testing.T) {
	n := newNode(t, disk)
	n.write("f", 1<<20, []byte("end"))
	formattest.Must(t, n.checkpoint())
	n.image = nil // the base is gone
	formattest.Must(t, n.checkpoint())
	n.write("f", 0, pattern(2<<20))
	n.wantRestored("f", append(make([]byte, 1<<20), "end"...))
	var st unix.Stat_t
	if formattest.Must(t, unix.Stat(n.dir+"/f", &st)); st.Blocks > 256 {
		t.Errorf("%d blocks, want a hole", st.Blocks)
	}
}

// On tmpfs, a write to a mapped page that was read first changes none of the file's times.
func TestWriteThroughMapping(t *testing.T) {
	n := newNode(t, "/dev/shm")
	n.write("f", 0, []byte("a"))
	formattest.Must(t, n.checkpoint())
	fd, err := unix.Open(n.dir+"/f", unix.O_RDWR, 0)
	formattest.Must(t, err)
	page, err := unix.Mmap(fd, 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	formattest.Must(t, err)
	page[0]++
	formattest.Must(t, unix.Munmap(page), unix.Close(fd), n.checkpoint())
	n.wantRestored("f", []byte("b"))
}
