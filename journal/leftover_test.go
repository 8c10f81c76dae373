package journal

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

// The user has put a file into directories that the job made after the epoch, and makes again.
func TestMkdirIsRepeated(t *testing.T) {
	r := newRig(t)
	r.begin(1)
	for _, claim := range []string{"first", "second", "third"} {
		r.mkdir("out")
		r.mkdir("out/sub")
		r.create("out/sub/result", "job")
		if err := r.j.Mkdir(r.at("out"), 0o755); !errors.Is(err, unix.EEXIST) {
			t.Fatalf("before the %s rollback, a second mkdir: %v", claim, err)
		}
		r.ok(os.WriteFile(r.dir+"/out/sub/plot", []byte("user"), 0o600))
		r.back(1, claim)
	}
}

func TestLockDirectoryOfAnotherJob(t *testing.T) {
	r := newRig(t)
	r.begin(1)
	r.mkdir("lock")
	r.create("lock/pid", "job")
	r.removeTree("lock")
	r.ok(errors.Join(os.Mkdir(r.dir+"/lock", 0o700), os.WriteFile(r.dir+"/lock/pid", []byte("other"), 0o600)))
	r.back(1, "first")
	if err := r.j.Mkdir(r.at("lock"), 0o755); !errors.Is(err, unix.EEXIST) {
		t.Errorf("both have the lock: %v", err)
	}
}

func TestMkdirIsRepeatedAfterALaterEpoch(t *testing.T) {
	r := newRig(t)
	r.begin(1)
	r.mkdir("out")
	r.create("out/result", "job")
	r.ok(os.WriteFile(r.dir+"/out/plot", []byte("user"), 0o600))
	r.back(1, "first")
	r.begin(2)
	r.mkdir("out")
	r.back(2, "second")
	r.mkdir("out")
	r.begin(3)
	r.back(3, "third")
	if err := r.j.Mkdir(r.at("out"), 0o755); !errors.Is(err, unix.EEXIST) {
		t.Errorf("the directory is older than the epoch: %v", err)
	}
}

// The job has moved a result from the disk of a node that is lost, and it is too large to be set aside.
func TestOnlyCopyOutsideStays(t *testing.T) {
	r, local, out := newRig(t), t.TempDir(), t.TempDir()+"/out"
	r.j.Env.AsideLimit = 1
	r.ok(os.WriteFile(local+"/result", []byte("only"), 0o600))
	r.begin(1)
	r.ok(r.j.MkdirOutside(At{Dir: unix.AT_FDCWD, Name: out}, out, 0o700))
	r.j.NoteOutside(out+"/result", OutsideReplace)
	r.ok(os.WriteFile(out+"/result", []byte("only"), 0o600))
	r.j.NoteOutside(local+"/result", OutsideRemove)
	r.ok(os.RemoveAll(local))
	notes := r.back(1, "first")
	if got, err := os.ReadFile(out + "/result"); string(got) != "only" || len(notes) != 1 || !strings.Contains(notes[0], out+"/result") {
		t.Errorf("%q, %v; notes %q", got, err, notes)
	}
}

// The user has edited a result in a new directory that the job had moved out before it crashed.
func TestEditInAMovedDirectoryIsSetAside(t *testing.T) {
	r, out := newRig(t), t.TempDir()+"/out"
	r.j.Env.AsideLimit = 1
	r.begin(1)
	r.mkdir("new")
	r.create("new/paper", "job")
	r.ok(r.j.Rename(r.at("new"), At{Dir: unix.AT_FDCWD, Name: out}, 0))
	r.ok(errors.Join(os.WriteFile(out+"/paper", []byte("user"), 0o600), os.Chtimes(out+"/paper", time.Time{}, time.Now().Add(time.Hour))))
	notes, err := r.j.RollBack(t.Context(), 1, "first", job.ConflictLeave)
	r.ok(err)
	items, err := aside.ListAll(AsideDirs(r.j.Config))
	if r.ok(err); len(items) != 1 || len(notes) != 1 || !strings.Contains(notes[0].Text, out+"/paper") {
		t.Errorf("set aside %v; notes %q", items, notes)
	}
}
