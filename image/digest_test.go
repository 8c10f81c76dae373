package image

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"lukechampine.com/blake3"

	"github.com/lampause/lampause/job"
)

// TestSettle writes two images of the same memory, one of them from a buffer that
// is used again and again.
func TestSettle(t *testing.T) {
	mem := pages(8, 3000, 11)
	for _, c := range []Compression{CompressNone, CompressS2} {
		var sums [2]string
		for k := range sums {
			w, err := CreateAt(filepath.Join(t.TempDir(), "image"), testID, Options{Compression: c, Direct: true})
			if err != nil {
				t.Fatal(err)
			}
			p, err := w.Process(1)
			if err != nil {
				t.Fatal(err)
			}
			buf := make([]byte, 700*pageSize)
			for at := 0; at < len(mem); at += len(buf) {
				part := mem[at:min(len(mem), at+len(buf))]
				if k == 1 {
					part = buf[:copy(buf, part)]
				}
				if err := p.Write(testBase+uint64(at), part); err != nil { //nolint:gosec // not negative
					t.Fatal(err)
				}
				if k == 1 {
					if err := p.Settle(); err != nil {
						t.Fatal(err)
					}
				}
			}
			if err := p.Close(); err != nil {
				t.Fatal(err)
			}
			sums[k] = w.files[ProcessFile(1, testID.Epoch)].BLAKE3
			if err := w.Abort(); err != nil {
				t.Fatal(err)
			}
		}
		if sums[0] != sums[1] || sums[0] == "" {
			t.Errorf("compression %v: %q from one buffer, %q from all memory", c, sums[1], sums[0])
		}
	}
}

// TestDigests: both kinds of digests are what their definitions say.
func TestDigests(t *testing.T) {
	rnd := rand.New(rand.NewPCG(5, 5))
	for _, size := range []int{0, 1, pieceBytes - 1, pieceBytes, pieceBytes + 1, 2*pieceBytes + 7} {
		data := make([]byte, size)
		for i := 0; i < size; i += 1 + rnd.IntN(999) {
			data[i] = byte(rnd.Uint32())
		}
		outer := sha256.New()
		for piece := range slices.Chunk(data, pieceBytes) {
			s := sha256.Sum256(piece)
			outer.Write(s[:])
		}
		whole := blake3.Sum256(data)
		path := filepath.Join(t.TempDir(), "f")
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []job.File{
			{Size: int64(size), SHA256: hex.EncodeToString(outer.Sum(nil))},
			{Size: int64(size), BLAKE3: hex.EncodeToString(whole[:])},
		} {
			if got, err := hashLike(t.Context(), f, want); err != nil || got != want {
				t.Errorf("read %+v (%v), want %+v", got, err, want)
			}
		}
		_ = f.Close()
	}
}

// TestDigestFields: sha256 holds nothing but a SHA-256, and blake3 is that of the whole file.
func TestDigestFields(t *testing.T) {
	w := writeTest(t, testDir(t), testID, Options{Direct: true}, 1)
	for name, got := range w.Files {
		data, err := os.ReadFile(filepath.Join(w.Dir, name))
		if err != nil {
			t.Fatal(err)
		}
		want := job.File{Size: int64(len(data)), BLAKE3: fmt.Sprintf("%x", blake3.Sum256(data))}
		if name == ManifestName {
			want = job.File{Size: want.Size, SHA256: fmt.Sprintf("%x", sha256.Sum256(data))}
		}
		if got != want {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
}

// TestListDigestOfOlderImages: the logs and COMMITTED records of releases have digests of this form.
func TestListDigestOfOlderImages(t *testing.T) {
	got := listDigest(map[string]job.File{"p1-1.pages": {Size: 9, SHA256: "b"}, ManifestName: {Size: 7, SHA256: "a"}})
	if want := fmt.Sprintf("%x", sha256.Sum256([]byte("manifest 7 a\np1-1.pages 9 b\n"))); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
