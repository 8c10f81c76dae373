package streams

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/filever"
)

// largestSummed bounds the standard input that is read in full. Of a larger one, samples and the time count.
const largestSummed = 1 << 30

// IdentifyInput describes the standard input; nil unless it is a regular file that can be read.
func (t *Streams) IdentifyInput(ctx context.Context) *ledger.InputFile {
	t.inputFile = identifyFile(ctx, t.own[0], t.inputFile)
	return t.inputFile
}

// identifyFile is IdentifyInput for any file. last, which may be nil, is its previous result.
func identifyFile(ctx context.Context, f *os.File, last *ledger.InputFile) *ledger.InputFile {
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() {
		return nil
	}
	if last != nil && last.Size == st.Size() && last.Written == st.ModTime().UnixNano() {
		return last
	}
	text, err := image.Summer(ctx, st.Size() > largestSummed)(f, st.Size())
	if err != nil {
		return nil
	}
	sum, _ := strconv.ParseUint(text, 16, 64) // Summer has formatted it
	return &ledger.InputFile{Size: st.Size(), Written: st.ModTime().UnixNano(), Sum: sum}
}

func versionOf(f *ledger.InputFile) filever.Version {
	return filever.Version{Size: f.Size, Mtime: f.Written, Sum: fmt.Sprintf("%016x", f.Sum), Whole: f.Size <= largestSummed}
}

// updated reports whether a file that has been identified, as was, is not known to be the same now.
func updated(was, now *ledger.InputFile) bool {
	return was != nil && (now == nil || filever.Compare(versionOf(was), versionOf(now)) != filever.Same)
}

// InputChanged reports whether f does not begin with what the file at standard input held at the mark.
func InputChanged(ctx context.Context, m *ledger.Mark, f *os.File) bool {
	if m.InputFile == nil {
		return false
	}
	then := versionOf(m.InputFile)
	verdict := filever.Compare(then, filever.Of(f, then.Size, image.Summer(ctx, !then.Whole)))
	return verdict != filever.Same && verdict != filever.Appended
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
