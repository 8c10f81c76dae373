package proctool

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/tier"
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

// The successor of a rotated file has its name, its descriptor and its address when the rollback begins.
func TestRollbackOfRotatedObjects(t *testing.T) {
	tier.Engine(t)
	w := newWorld(t)
	shm, err := os.MkdirTemp("/dev/shm", "rotated") //nolint:usetesting // only files there are shared memory
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(shm) })
	if err := os.Mkdir(shm+"/d", 0o700); err != nil {
		t.Fatal(err)
	}
	l := w.python(`
names = ["`+shm+`/d/log", "`+shm+`/d/mapped", "mapped"]
def create(text):
    files = [open(n, "w+b", 0) for n in names]
    for f in files: f.write(text)
    return files, [mmap.mmap(f.fileno(), 0) for f in files[1:]]
look = lambda: [(s.st_ino, s.st_ctime_ns) for s in map(os.stat, names + [f.fileno() for f in files])]
files, maps = create(b"a"); known = look()
wait("a")
if not os.path.exists("again"):
    for f in files: f.write(b"x")
    for f in maps + files: f.close()
    for n in names: os.rename(n, n + ".1")
    files, maps = create(b"b"); wait("never")
same = look() == known
for f in files: f.write(b"c")
for m in maps: m[:] = b"m"
print("rolled back", same, *[open(n).read() for n in names])
wait("b")`, "--files-dir", shm+"/d")
	w.until("before a")
	w.lam(new(any), "checkpoint", "--continue", "--pid", pidArg(l), "--out", "ckpt")
	w.write("a", nil)
	w.until("before never")
	w.write("again", nil)
	w.lam(new(any), "rollback", "--pid", pidArg(l), "ckpt")
	w.until("rolled back True ac mc mc")
	w.write("b", nil)
	l.wantEnd(0)
}
