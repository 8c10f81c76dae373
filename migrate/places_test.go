package migrate

import (
	"os"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/test/formattest"
)

// A working directory that somebody has removed refuses a restore. One that is missing from another file tree does not.
func TestFindRemovedWorkDirs(t *testing.T) {
	top := t.TempDir()
	work := top + "/job/in/deep"
	formattest.Must(t, os.MkdirAll(work, 0o700))
	m := &image.Manifest{Processes: []image.Process{{Cwd: work}}, Dirs: process.IdentifyDirs("", []string{work})}
	if len(m.Dirs) == 0 {
		t.Skip("the file system records no birth times")
	}
	if got := findRemovedWorkDirs("", m); len(got) > 0 {
		t.Errorf("nothing was removed: %v", got)
	}
	formattest.Must(t, os.RemoveAll(top+"/job/in"))
	if got := findRemovedWorkDirs("", m); len(got) != 1 || got[0].Path != top+"/job/in" {
		t.Errorf("after the removal: %v", got)
	}
	formattest.Must(t, os.Rename(top+"/job", top+"/old"), os.Mkdir(top+"/job", 0o700))
	if got := findRemovedWorkDirs("", m); len(got) > 0 {
		t.Errorf("below another parent: %v", got)
	}
}
