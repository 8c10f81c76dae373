package cli

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/bench/story"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

func TestBenchFileVersions(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, story.StoryFile)
	lane := story.Lane{Runs: []story.Run{{End: 5}}}
	want := story.Story{Lampause: lane, Requeue: lane, Price: story.Price{Plain: []float64{4}, Protected: []float64{5}}}
	formattest.Must(t, want.Save(path))
	formattest.Versions(t, path, "version", want, func() (story.Story, error) { return story.Load(path) })
	formattest.Refused(t, path, func() error { return want.Save(path) })
	for _, args := range [][]string{{"story", "--from", path}, {"story", "--out", dir}, {"scale", "--from", path}} {
		formattest.Refused(t, path, func() error {
			code, _, stderr := lam(t, dir, append([]string{"bench"}, args...)...)
			if code != job.ExitUsage {
				t.Errorf("%q: exit status %d", args, code)
			}
			return errors.New(stderr)
		})
	}
}
