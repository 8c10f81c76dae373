package image

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"

	"golang.org/x/sync/errgroup"
	"lukechampine.com/blake3"

	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
)

// The digest of a page file is its BLAKE3, as b3sum prints it. Up to format version 3 it is the SHA-256 of
// the SHA-256s of its pieces, each of pieceBytes but the last. That of a manifest is its plain SHA-256.
const pieceBytes = 4 << 20

// fileHash computes the digest of a page file. It spreads large writes over the cores.
type fileHash struct{ h *blake3.Hasher }

func newFileHash() fileHash { return fileHash{blake3.New(32, nil)} }

func (h fileHash) write(b []byte) { _, _ = h.h.Write(b) } // cannot fail

func (h fileHash) clone() fileHash { return fileHash{new(*h.h)} }

func (h fileHash) digest() string { return hex.EncodeToString(h.h.Sum(nil)) }

// hashLike returns size and digest of a page file, with the kind of digest that listed has.
func hashLike(ctx context.Context, f *os.File, listed job.File) (job.File, error) {
	st, err := f.Stat()
	if err != nil {
		return job.File{}, err
	}
	got := job.File{Size: st.Size()}
	if listed.BLAKE3 != "" {
		got.BLAKE3, err = hashWhole(ctx, f, got.Size)
	} else {
		got.SHA256, err = hashPieces(ctx, f, got.Size)
	}
	return got, err
}

func hashWhole(ctx context.Context, f *os.File, size int64) (string, error) {
	h := newFileHash()
	err := relayAll(ctx, io.NewSectionReader(f, 0, size), size, func(b []byte) error {
		h.write(b)
		meter.From(ctx).Add(len(b))
		return nil
	})
	return h.digest(), err
}

// pieceWorkers is how many pieces are hashed at a time: a restart waits for it.
const pieceWorkers = 4

func hashPieces(ctx context.Context, f *os.File, size int64) (string, error) {
	sums := make([]byte, (size+pieceBytes-1)/pieceBytes*sha256.Size)
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(pieceWorkers)
	for i := range len(sums) / sha256.Size {
		g.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			h := sha256.New()
			part := io.NewSectionReader(f, int64(i)*pieceBytes, pieceBytes)
			if _, err := io.CopyBuffer(h, struct{ io.Reader }{meter.From(ctx).Reader(part)}, make([]byte, 256<<10)); err != nil {
				return err
			}
			copy(sums[i*sha256.Size:], h.Sum(nil))
			return nil
		})
	}
	err := g.Wait()
	return digestOf(sums).SHA256, err
}

// digestOf returns size and SHA-256 of data.
func digestOf(data []byte) job.File {
	sum := sha256.Sum256(data)
	return job.File{Size: int64(len(data)), SHA256: hex.EncodeToString(sum[:])}
}
