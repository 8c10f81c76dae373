package journal

import (
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/record"
)

// TestSlowServer takes for ever to write a file, and the job goes on.
func TestSlowServer(t *testing.T) {
	r := newRig(t)
	r.create("a", "contents")
	r.j.Volumes[0].Store.Remote, r.j.Env.Patience = true, 20*time.Millisecond
	fd, err := unix.Open(filepath.Join(r.dir, "a"), unix.O_RDWR, 0)
	r.ok(err)
	defer func() { _ = unix.Close(fd) }()
	answer := make(chan struct{})
	defer close(answer)
	r.j.Env.Disk.Before = func(op string) error {
		if op == "sync" {
			<-answer
		}
		return nil
	}
	notes, err := r.j.Begin(t.Context(), 1, 0, []Writer{{File: procfs.OwnFD(fd), Update: true}})
	r.ok(err)
	if len(notes) != 1 || !strings.Contains(notes[0], "/work/a is still on its way") {
		t.Errorf("notes: %q", notes)
	}
}

// TestWrittenOver: a program only seems to add to files that are too large to be copied, and
// then changes one of them where it was written before.
func TestWrittenOver(t *testing.T) {
	r := newRig(t)
	var w []Writer
	var open []*os.File
	for _, name := range []string{"added", "over"} {
		r.create(name, strings.Repeat("x", record.LargestAtEpoch+1))
		f, err := os.OpenFile(filepath.Join(r.dir, name), os.O_WRONLY, 0)
		r.ok(err)
		defer func() { _ = f.Close() }()
		_, err = f.Seek(0, io.SeekEnd)
		r.ok(err)
		open, w = append(open, f), append(w, Writer{File: procfs.OwnFD(int(f.Fd()))})
	}
	r.j.Volumes[0].Store.Cloneless.Store(true)
	r.begin(1, w...)
	want := snapshot(t, r.dir)
	for _, f := range open {
		_, err := f.WriteString("more")
		r.ok(err)
	}
	_, err := open[1].WriteAt([]byte("header"), 0)
	r.ok(err)
	for _, claim := range []string{"a", "b"} {
		if notes := r.back(1, claim); len(notes) != 1 || !strings.Contains(notes[0], "/work/over stays as it is") {
			t.Errorf("notes of the way back: %q", notes)
		}
	}
	got := snapshot(t, r.dir)
	delete(want, "over")
	delete(got, "over")
	same(t, want, got)
}

// TestAddedBySeveral: what a node noted of a large file is old when another one has sent what it
// added to the same file before the epoch.
func TestAddedBySeveral(t *testing.T) {
	r := newRig(t)
	text := make([]byte, record.LargestAtEpoch+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(text) // never fails
	r.create("a", string(text))
	f, err := os.OpenFile(filepath.Join(r.dir, "a"), os.O_WRONLY, 0)
	r.ok(err)
	defer func() { _ = f.Close() }()
	_, err = f.Seek(0, io.SeekEnd)
	r.ok(err)
	r.j.Volumes[0].Store.Cloneless.Store(true)
	r.j.Volumes[0].Store.Remote = true
	w := Writer{File: procfs.OwnFD(int(f.Fd()))}
	r.begin(1, w)
	for _, add := range []bool{false, true} { // the other node's descriptor
		_, err = f.Write(text[:100000])
		r.ok(err)
		_, err = r.j.KeepWriters(t.Context(), []Writer{{File: w.File, Append: add}})
		r.ok(err)
	}
	want := snapshot(t, r.dir)
	_, err = f.WriteString("more")
	r.ok(err)
	if notes := r.back(1, "a"); len(notes) > 0 {
		t.Errorf("notes of the way back: %q", notes)
	}
	same(t, want, snapshot(t, r.dir))
}
