package identity

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/mpi/rankenv"
)

func TestOnlyChangedFilesNeedInterception(t *testing.T) {
	own := t.TempDir()
	path, temp := filepath.Join(t.TempDir(), "data"), filepath.Join(own, rankenv.TempName)
	create := func(name string) *unix.Stat_t {
		var st unix.Stat_t
		if err := os.WriteFile(name, nil, 0o600); err != nil || unix.Stat(name, &st) != nil {
			t.Fatal(name, err)
		}
		return &st
	}
	st, r := create(path), Recorder{Own: []string{own}}
	m := &image.Manifest{
		Identities:   &r.Record,
		Processes:    []image.Process{{PID: 7, FDs: []image.FD{{Num: 3, Desc: 1}}}},
		Descriptions: []image.Description{{Path: path, File: &image.FileState{}}},
	}
	r.AddProcess("", -1, &m.Processes[0], m.Descriptions, func(int) *unix.Stat_t { return st })
	r.AddPlace(&image.Place{Path: temp}, &unix.Stat_t{Mode: unix.S_IFDIR})
	if MayChange("", m) {
		t.Error("an open file that stays and an empty $TMPDIR count as changed")
	}
	files := r.Record.Files
	if r.AddPlace(&image.Place{Path: filepath.Join(temp, "part")}, st); !MayChange("", m) {
		t.Error("a scratch file that a restart recreates counts as unchanged")
	}
	r.Record.Files = files
	create(path + ".new")
	if err := os.Rename(path+".new", path); err != nil || !MayChange("", m) {
		t.Errorf("a replaced open file counts as unchanged (%v)", err)
	}
}
