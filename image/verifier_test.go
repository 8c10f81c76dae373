package image

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// writeOne writes an image with the memory mem.
func writeOne(t *testing.T, d *JobDir, o Options, mem []byte) job.Written {
	t.Helper()
	w, err := d.Create(testID, o)
	formattest.Must(t, err)
	p, err := w.Process(5)
	formattest.Must(t, err)
	formattest.Must(t, errors.Join(p.Write(testBase, mem), p.Close()))
	written, err := w.Commit(t.Context(), &Manifest{Processes: []Process{{PID: 5, Threads: []Thread{{TID: 5}}}}})
	formattest.Must(t, err)
	return written
}

// TestVerifierReadsAll: one wrong byte is found in a new file of any size.
func TestVerifierReadsAll(t *testing.T) {
	for _, size := range []int{pageSize * 8, 20 * MaxRunBytes} {
		d := testDir(t)
		w := writeOne(t, d, Options{}, bytes.Repeat([]byte{7}, size))
		verify := func() error {
			r, err := d.Open(testID.Epoch, testID.Pod)
			formattest.Must(t, err)
			return errors.Join(new(Verifier).Verify(t.Context(), r, 2), r.Close())
		}
		formattest.Must(t, verify())
		f, err := os.OpenFile(filepath.Join(w.Dir, ProcessFile(5, testID.Epoch)), os.O_WRONLY, 0)
		formattest.Must(t, err)
		_, err = f.WriteAt([]byte{0}, int64(size/3))
		formattest.Must(t, errors.Join(err, f.Close()))
		if err := verify(); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}

// TestReadOnce: pages that are read past the cache are the same, and checked as well.
func TestReadOnce(t *testing.T) {
	d, mem := testDir(t), pages(6, 600, 0)
	w := writeOne(t, d, Options{Direct: true}, mem)
	read := func() error {
		r, err := d.Open(testID.Epoch, testID.Pod)
		formattest.Must(t, err)
		p, err := r.Process(5)
		formattest.Must(t, err)
		r.ReadOnce()
		got := make([]byte, len(mem))
		err = p.Each(t.Context(), 2, func(run Run, data []byte) error {
			copy(got[run.Addr-testBase:], data)
			return nil
		})
		if err == nil && !bytes.Equal(got, mem) {
			t.Error("other pages")
		}
		return errors.Join(err, r.Close())
	}
	formattest.Must(t, read())
	f, err := os.OpenFile(filepath.Join(w.Dir, ProcessFile(5, testID.Epoch)), os.O_WRONLY, 0)
	formattest.Must(t, err)
	_, err = f.WriteAt([]byte("damage"), 100*pageSize)
	formattest.Must(t, errors.Join(err, f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()))
	if err := read(); !errors.Is(err, ErrCorrupt) {
		t.Errorf("damaged: %v", err)
	}
}

// TestWithin: a few pages are read by themselves, unless their run is compressed.
func TestWithin(t *testing.T) {
	mem := pages(4, 300, 0)
	spans := []Span{{testBase + pageSize, testBase + 2*pageSize}, {testBase + 255*pageSize, testBase + 257*pageSize}}
	for c, want := range map[Compression]int{CompressNone: 3, CompressZstd: 300} {
		d := testDir(t)
		writeOne(t, d, Options{Compression: c}, mem)
		r, err := d.Open(testID.Epoch, testID.Pod)
		formattest.Must(t, err)
		p, err := r.Process(5)
		formattest.Must(t, err)
		read := 0
		formattest.Must(t, p.EachOf(t.Context(), 1, p.Within(spans), func(run Run, data []byte) error {
			if read += int(run.Pages); !bytes.Equal(data, mem[run.Addr-testBase:run.End()-testBase]) {
				t.Errorf("compression %d: run at %x differs", c, run.Addr)
			}
			return nil
		}))
		if formattest.Must(t, r.Close()); read != want {
			t.Errorf("compression %d: %d pages read, want %d", c, read, want)
		}
	}
}
