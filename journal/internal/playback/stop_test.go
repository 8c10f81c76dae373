package playback

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/test/formattest"
)

// TestSamplesAfterStop: without a copy, samples show that a file was appended to, but not that it is the same.
func TestSamplesAfterStop(t *testing.T) {
	for name, c := range map[string]struct {
		added  string
		unread bool
		want   filever.Verdict
	}{
		"touched":          {"", false, filever.Unknown},
		"appended to":      {"more", false, filever.Appended},
		"samples not read": {"more", true, filever.Unknown},
	} {
		v, path := store.NewVolume(&store.Env{}, 0), filepath.Join(t.TempDir(), "f")
		formattest.Must(t, os.WriteFile(path, []byte("old"), 0o600))
		then, err := v.LookFresh(unix.AT_FDCWD, path)
		formattest.Must(t, err)
		was := stoppedFile{Path: []byte(path), ID: then.ID, Stamp: then.Stamp()}
		was.examine(v, new(int64))
		if was.Stamp.Mtime--; c.unread {
			was.Samples = strings.TrimSpace(strings.Repeat("- ", store.SampleCount))
		}
		formattest.Must(t, os.WriteFile(path, []byte("old"+c.added), 0o600))
		now, err := v.LookFresh(unix.AT_FDCWD, path)
		formattest.Must(t, err)
		if got := was.compareContents(v, now); got != c.want {
			t.Errorf("%s: verdict %d, want %d", name, got, c.want)
		}
	}
}
