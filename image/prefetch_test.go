package image

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// firstWrite closes begun when it is first written to.
type firstWrite struct {
	io.Writer
	once  sync.Once
	begun chan struct{}
}

func (w *firstWrite) Write(b []byte) (int, error) {
	w.once.Do(func() { close(w.begun) })
	return w.Writer.Write(b)
}

// writeFollowed writes an image with one large and one small process, and returns what Follow has sent of it.
// The second half is written only after Follow has begun to send the first.
func writeFollowed(t *testing.T, d *JobDir, commit bool) (w job.Written, stream []byte, err error) {
	t.Helper()
	var sent bytes.Buffer
	out, followed := &firstWrite{Writer: &sent, begun: make(chan struct{})}, make(chan error, 1)
	go func() { followed <- d.Follow(t.Context(), testID.Epoch, testID.Pod, out) }()
	writer, err := d.Create(testID, Options{Direct: true})
	formattest.Must(t, err)
	large, err := writer.Process(5)
	formattest.Must(t, err)
	small, err := writer.Process(6)
	formattest.Must(t, err)
	formattest.Must(t, errors.Join(large.Write(testBase, pages(1, 400, 0)), large.Settle()))
	select {
	case <-out.begun:
	case err := <-followed:
		t.Fatalf("Follow ends before the writer: %v", err)
	}
	formattest.Must(t, errors.Join(large.Write(testBase+1<<30, pages(2, 500, 9)), large.Close(), small.Write(testBase, pages(3, 2, 0)), small.Close()))
	if commit {
		w, err = writer.Commit(t.Context(), &Manifest{Processes: []Process{{PID: 5, Threads: []Thread{{TID: 5}}}, {PID: 6, Threads: []Thread{{TID: 6}}}}})
		formattest.Must(t, err)
	}
	formattest.Must(t, writer.Abort())
	err = <-followed
	return w, sent.Bytes(), err
}

// TestPrefetch: a large file that arrived intact is not sent again; any other is.
func TestPrefetch(t *testing.T) {
	src := testDir(t)
	w, stream, err := writeFollowed(t, src, true)
	formattest.Must(t, err)
	large, small := ProcessFile(5, testID.Epoch), ProcessFile(6, testID.Epoch)
	flipped := bytes.Clone(stream)
	flipped[len(flipped)/2] ^= 1
	for name, c := range map[string]struct {
		stream []byte
		asked  []string
	}{
		"intact":  {stream, []string{ManifestName, small}},
		"flipped": {flipped, []string{ManifestName, large, small}},
		"cut":     {stream[:len(stream)-5000], []string{ManifestName, large, small}},
		"empty":   {nil, []string{ManifestName, large, small}},
	} {
		dst := testDir(t)
		p, err := dst.Prefetch(t.Context(), bytes.NewReader(c.stream), Options{Direct: true})
		formattest.Must(t, err)
		if left, err := os.ReadDir(dst.Path()); err != nil || len(left) > 0 {
			t.Errorf("%s: a crash would leave %v (%v)", name, left, err)
		}
		r, err := dst.Receive(testID.Epoch, testID.Pod, Brief(w))
		formattest.Must(t, err)
		r.Use(p)
		var asked []string
		for left := r.Missing(); len(left) > 0; left = r.Missing() {
			data, err := os.ReadFile(filepath.Join(w.Dir, left[0]))
			formattest.Must(t, errors.Join(err, r.File(t.Context(), left[0], bytes.NewReader(data))))
			asked = append(asked, left[0])
		}
		_, err = r.Commit()
		if err = errors.Join(err, fullCheck(dst, testID)); err != nil || !slices.Equal(asked, c.asked) {
			t.Errorf("%s: asked for %v, want %v: %v", name, asked, c.asked, err)
		}
	}
	var again bytes.Buffer
	if err := src.Follow(t.Context(), testID.Epoch, testID.Pod, &again); err != nil || again.Len() > 0 {
		t.Errorf("%d bytes of a complete image: %v", again.Len(), err)
	}
	copy(stream, "../x")
	if _, err := testDir(t).Prefetch(t.Context(), bytes.NewReader(stream), Options{}); !errors.Is(err, ErrCorrupt) {
		t.Errorf("a strange name: %v", err)
	}
}

func TestFollowOfWhatIsGivenUp(t *testing.T) {
	if _, _, err := writeFollowed(t, testDir(t), false); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
}
