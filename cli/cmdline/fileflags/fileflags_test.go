package fileflags

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

func parse(args ...string) (c journal.Config, on job.OnConflict, err error) {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	Scope(f, &c)
	Dirs(f, &c)
	Choice(f, &on)
	err = f.Parse(args)
	return c, on, err
}

func TestFlags(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err = errors.Join(err, os.Mkdir(dir+"/scratch", 0o700), os.Symlink("scratch", dir+"/link")); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	for typed, want := range map[string]string{
		"":               "",
		"--keep-changed": "--keep-changed",
		"--keep-changed=false --set-aside-changed":       "--set-aside-changed",
		"--files-aside-limit 1.5MB":                      "--files-aside-limit 1500000",
		"--files-aside-limit 2k":                         "--files-aside-limit 2048",
		"--files-exempt *.log --files-exempt link/*.tmp": "--files-exempt *.log --files-exempt " + dir + "/scratch/*.tmp",
		"--files-dir link/":                              "--files-dir " + dir + "/scratch",
		"--files-exempt cache/":                          "--files-exempt " + dir + "/cache",
	} {
		c, on, err := parse(strings.Fields(typed)...)
		if got := strings.Join(slices.Concat(ScopeArgs(c), ChoiceArgs(on)), " "); err != nil || got != want {
			t.Errorf("%s: %q, %v; want %q", typed, got, err, want)
		}
	}
	for _, typed := range []string{
		"--keep-changed --set-aside-changed", "--files-exempt=", "--files-exempt=[", "--files-dir=", "--files-dir=missing", "--files-dir=/dev/null",
		"--files-aside-limit=0", "--files-aside-limit=-1", "--files-aside-limit=3x", "--files-aside-limit=99999999T",
	} {
		if _, _, err := parse(strings.Fields(typed)...); err == nil {
			t.Errorf("%s: accepted", typed)
		}
	}
}
