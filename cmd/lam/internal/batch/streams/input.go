package streams

import (
	"context"
	"io"
	"os"

	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
	"github.com/lampause/lampause/image"
)

// largestSummed bounds the standard input that is read in full. Of a larger one, samples and the time count.
const largestSummed = 1 << 30

func sumInput(ctx context.Context, f *os.File, size int64) (uint64, error) {
	if size > largestSummed {
		return image.SumFile(int(f.Fd()), size, false)
	}
	return new(image.InputSum).Continue(ctx, f, size)
}

// IdentifyInput describes the standard input; nil unless it is a regular file that can be read.
func (t *Streams) IdentifyInput(ctx context.Context) *ledger.InputFile {
	t.inputFile = identifyFile(ctx, t.own[0], t.inputFile)
	return t.inputFile
}

// identifyFile is identifyInput for any file. last, which may be nil, is its previous result.
func identifyFile(ctx context.Context, f *os.File, last *ledger.InputFile) *ledger.InputFile {
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() {
		return nil
	}
	now := &ledger.InputFile{Size: st.Size(), Written: st.ModTime().UnixNano()}
	if last != nil && last.Size == now.Size && last.Written == now.Written {
		return last
	}
	if now.Sum, err = sumInput(ctx, f, now.Size); err != nil {
		return nil
	}
	return now
}

// InputChanged reports whether f does not begin with what the file at standard input held at the mark.
func InputChanged(ctx context.Context, m *ledger.Mark, f *os.File) bool {
	was := m.InputFile
	if was == nil {
		return false
	}
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() || st.Size() < was.Size {
		return true
	}
	sum, err := sumInput(ctx, f, was.Size)
	return err != nil || sum != was.Sum || was.Size > largestSummed && st.Size() == was.Size && st.ModTime().UnixNano() != was.Written
}

// seekInput moves f to where the program goes on reading.
func seekInput(ctx context.Context, m *ledger.Mark, f *os.File) error {
	at, whence := m.At, io.SeekStart
	if m.InputConsumed() && InputChanged(ctx, m, f) {
		at, whence = 0, io.SeekEnd
	}
	_, err := f.Seek(at, whence)
	return err
}
