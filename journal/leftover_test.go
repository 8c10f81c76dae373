package journal

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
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
