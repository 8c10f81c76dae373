package image

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/test/formattest"
)

// TestReadBack: a file that was read back counts as checked, unless the disk has other pages than were written, or it
// was modified afterwards.
func TestReadBack(t *testing.T) {
	const size = 2 * hugeFrom
	mem, err := newBuffers(1, size, size)
	formattest.Must(t, err)
	defer mem.close()
	copy(mem.at(0), pages(1, size/pageSize, 0))
	for _, damage := range []string{"", "while written", "afterwards"} {
		d, back := testDir(t), &ReadBack{}
		w, err := d.Create(testID, Options{Direct: true, ReadBack: back})
		formattest.Must(t, err)
		p, err := w.Process(5)
		if formattest.Must(t, err); !p.direct {
			t.Skip("the file system has no direct I/O")
		}
		spoil := func(when, dir string) {
			if damage == when {
				f, err := os.OpenFile(filepath.Join(dir, p.part.name()), os.O_WRONLY, 0)
				formattest.Must(t, err)
				_, err = f.WriteAt([]byte("spoiled"), 3*pageSize)
				formattest.Must(t, err, f.Close())
			}
		}
		formattest.Must(t, p.Write(0, mem.at(0)[:flushBytes]), p.Settle())
		spoil("while written", filepath.Join(w.parent.Name(), w.tmp))
		formattest.Must(t, p.Write(flushBytes, mem.at(0)[flushBytes:]), p.Close())
		written, err := w.Commit(t.Context(), &Manifest{Processes: []Process{{PID: 5, Threads: []Thread{{TID: 5}}}}})
		formattest.Must(t, err)
		noted := false
		for range back.files.Range {
			noted = true
		}
		if noted == (damage == "while written") {
			t.Errorf("damaged %q: read back: %v", damage, noted)
		}
		spoil("afterwards", written.Dir)
		r, err := d.Open(testID.Epoch, testID.Pod)
		formattest.Must(t, err)
		if err := (&Verifier{ReadBack: back}).Verify(t.Context(), r, 1); errors.Is(err, ErrCorrupt) != (damage != "") {
			t.Errorf("damaged %q: %v", damage, err)
		}
		formattest.Must(t, r.Close())
	}
}

// TestReplicaIsTheReadBack: the pages of a Replicated image are not read where it is written, and a receiver refuses
// those that the disk has wrong.
func TestReplicaIsTheReadBack(t *testing.T) {
	d, back := testDir(t), &ReadBack{}
	written := writeOne(t, d, Options{ReadBack: back, Replicated: true}, pages(1, 600, 0))
	rot(t, d, epochName(testID.Epoch), podName(int(testID.Pod)), ProcessFile(5, testID.Epoch))
	r, err := d.Open(testID.Epoch, testID.Pod)
	formattest.Must(t, err)
	formattest.Must(t, (&Verifier{ReadBack: back}).Verify(t.Context(), r, 1), r.Close())
	if _, err := d.Copy(t.Context(), testDir(t), testID.Epoch, testID.Pod, written, CopyOptions{}); !errors.Is(err, ErrCorrupt) {
		t.Errorf("replica: %v", err)
	}
}
