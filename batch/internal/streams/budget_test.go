package streams

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/formattest"
)

func TestCopyLargerThanTheDiskIsRefused(t *testing.T) {
	f := file{copy: filepath.Join(t.TempDir(), "copy")}
	if err := f.keepOwn(1 << 60); err == nil || !strings.Contains(err.Error(), "too little space") {
		t.Error(err)
	}
}

// Over its budget a spool passes everything on, keeps what the last checkpoint needs, and refuses new ones.
func TestSpoolOverItsBudget(t *testing.T) {
	path := filepath.Join(t.TempDir(), "output")
	r, w, err := os.Pipe()
	formattest.Must(t, err)
	s, err := newSpool(path, 0, w, time.Minute)
	formattest.Must(t, err)
	refusal := errNoRoom(path, 0)
	s.mu.Lock()
	s.budget = func(string, int64, int64) error { return refusal }
	s.mu.Unlock()
	read := make(chan []byte)
	go func() {
		got, _ := io.ReadAll(r) // an error shows as missing output
		read <- got
	}()
	text := make([]byte, 8*ahead)
	_, _ = rand.NewChaCha8([32]byte{}).Read(text) // never fails
	say(t, s.end, string(text[:100]))
	_, err = s.mark()
	say(t, s.end, string(text[100:]))
	formattest.Must(t, err, s.end.Close(), s.drain(), w.Close())
	if got := <-read; !bytes.Equal(got, text) {
		t.Errorf("%d of %d bytes, or other ones", len(got), len(text))
	}
	kept, err := os.ReadFile(path)
	formattest.Must(t, err, r.Close())
	if _, err := s.mark(); !errors.Is(err, refusal) || len(kept) > 3*ahead || !bytes.HasPrefix(kept, text[:100]) {
		t.Errorf("%d bytes are kept; the next checkpoint: %v", len(kept), err)
	}
}
