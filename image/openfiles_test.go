package image

import (
	"bytes"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// writeCrowd writes an image of n processes. Each has a page of each epoch so far.
func writeCrowd(t *testing.T, d *JobDir, e job.Epoch, n int) job.Written {
	t.Helper()
	w, err := d.Create(Identity{Job: 7, Epoch: e, Incarnation: 1}, Options{})
	formattest.Must(t, err)
	if e > 1 {
		base, err := d.Open(e-1, 0)
		formattest.Must(t, err)
		defer func() { _ = base.Close() }()
		formattest.Must(t, w.Base(base))
	}
	m := &Manifest{}
	for pid := 1; pid <= n; pid++ {
		p, err := w.Process(pid)
		formattest.Must(t, err)
		if again := p.Keep([]Span{{pageSize, uint64(e) * pageSize}}); e > 1 && len(again) > 0 {
			t.Fatalf("process %d does not share %v", pid, again)
		}
		formattest.Must(t, p.Write(uint64(e)*pageSize, pages(uint64(pid)<<8+uint64(e), 1, 0)), p.Close())
		m.Processes = append(m.Processes, Process{PID: pid, Threads: []Thread{{TID: pid}}})
	}
	written, err := w.Commit(t.Context(), m)
	formattest.Must(t, err)
	return written
}

// TestMoreFilesThanDescriptors: an image is shared, copied, checked and read, however many page files it has.
func TestMoreFilesThanDescriptors(t *testing.T) {
	const procs, limit = 40, 64
	var was unix.Rlimit
	formattest.Must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &was))
	formattest.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: limit, Max: was.Max}))
	defer func() { formattest.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &was)) }()
	src, dst := testDir(t), testDir(t)
	var checker Verifier
	for e := job.Epoch(1); e <= 3; e++ {
		_, err := src.Copy(t.Context(), dst, e, 0, writeCrowd(t, src, e, procs), CopyOptions{})
		formattest.Must(t, err)
		r, err := dst.Open(e, 0)
		formattest.Must(t, err)
		formattest.Must(t, checker.Verify(t.Context(), r, 2), r.VerifyDigests(t.Context()))
		for pid := 1; pid <= procs; pid++ {
			p, err := r.Process(pid)
			formattest.Must(t, err)
			got := make([]byte, pageSize)
			if formattest.Must(t, p.ReadAt(pageSize, got)); !bytes.Equal(got, pages(uint64(pid)<<8+1, 1, 0)) {
				t.Errorf("epoch %d: the first page of process %d differs", e, pid)
			}
		}
		formattest.Must(t, r.Close())
	}
}
