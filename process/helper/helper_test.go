package helper

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/test/formattest"
)

func TestFind(t *testing.T) {
	for _, place := range []string{"named dir/lamd", "named dir/bin/lamd", "path/lam", "home/.cache/lam/programs/lamd-0123", "bin/lamd.old", "elsewhere/lamd"} {
		top := t.TempDir()
		env := map[string]string{Variable: top + "/absent:" + top + "/named dir", "HOME": top + "/home", "PATH": top + "/bin:" + top + "/path"}
		installed, kept := top+"/bin/lamd", filepath.Join(top, place)
		formattest.Must(t, os.MkdirAll(top+"/bin", 0o700), os.MkdirAll(filepath.Dir(kept), 0o700), os.WriteFile(installed, []byte("old"), 0o700))
		want, err := image.IdentifyFile(installed)
		formattest.Must(t, err, os.Rename(installed, kept), os.WriteFile(installed, []byte("new"), 0o700))
		dirs := Dirs(func(key string) string { return env[key] })
		switch got, err := Find(&want, dirs); {
		case place != "elsewhere/lamd":
			if got != kept {
				t.Errorf("%s: found %q: %v", place, got, err)
			}
		case !errors.As(err, new(*MissingError)) || !strings.HasSuffix(err.Error(), "./run rebuild lamd "+want.SHA256[:16]):
			t.Errorf("%s: found %q: %v", place, got, err)
		}
		want.SHA256 = ""
		if got, err := Find(&want, dirs); err == nil {
			t.Errorf("%s was taken for its size alone", got)
		}
	}
}

func TestProgramsOfOthersAreNoHelpers(t *testing.T) {
	for _, path := range []string{"/proc/self/exe", "/bin/sh", "helper.go"} {
		f, err := os.Open(path)
		formattest.Must(t, err)
		if IsProgram(f) {
			t.Errorf("%s counts as ours", path)
		}
		f.Close()
	}
	if h := Of(&image.Manifest{}, &image.Process{Exe: image.MappedFile{Path: "/opt/mpi/bin/mpirun", BuildID: "ab"}}); h != nil {
		t.Errorf("%s counts as ours", h.Path)
	}
}
