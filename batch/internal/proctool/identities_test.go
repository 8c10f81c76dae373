package proctool

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/check/tier"
)

// A rollback recreates an empty file and a directory. The next image takes their identities along to a restart.
func TestIdentitiesAfterRollbackAndRestart(t *testing.T) {
	tier.Engine(t)
	w := newWorld(t)
	l := w.python(`look = lambda: [(s.st_dev, s.st_ino, s.st_ctime_ns) for s in map(os.stat, ["empty", "dir"])]
open("empty", "w").close(); os.mkdir("dir"); known = look()
wait("a")
if not os.path.exists("again"):
    os.remove("empty"); os.rmdir("dir"); wait("never")
print("rolled back", look() == known)
wait("b")
print("restarted", look() == known)`)
	w.until("before a")
	w.lam(new(any), "checkpoint", "--continue", "--pid", pidArg(l), "--out", "ckpt")
	w.write("a", nil)
	w.until("before never")
	w.write("again", nil)
	w.lam(new(any), "rollback", "--pid", pidArg(l), "ckpt")
	w.until("rolled back True\nbefore b")
	w.lam(new(any), "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
	l.wantEnd(128 + int(unix.SIGKILL))
	w.write("b", nil)
	w.start("restart", "ckpt").wantEnd(0)
	w.until("restarted True")
}
