package proctool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// preflight takes a checkpoint with a trial restore.
func (w *world) preflight(l *life, flags ...string) {
	w.t.Helper()
	var c Checkpoint
	if w.lam(&c, append([]string{"checkpoint", "--preflight", "--pid", pidArg(l), "--out", "ckpt"}, flags...)...); !c.Rebuilt {
		w.t.Fatalf("no trial restore: %q", c.Notes)
	}
}

// python starts a copy of Python, ./python, with a script that may call wait(name) to wait for a file.
func (w *world) python(script string, flags ...string) *life {
	const prelude = `import fcntl, mmap, os, socket, threading, time
def wait(name):
    print("before", name, flush=True)
    while not os.path.exists(name): time.sleep(.01)
`
	return w.start(append(append([]string{"run"}, flags...), "sh", "-c", `cp /usr/bin/python3 python && exec ./python -ISc "$0"`, prelude+script)...)
}

// A checkpoint that no restart would accept is refused. The program runs on, and the previous image stays.
func TestUnrestorableIsRefused(t *testing.T) {
	tier.Engine(t)
	cases := map[string]struct{ fault, flag string }{
		"no longer executable": {fault: `os.chmod("python", 0o600)`},
		"thread that has ended": {fault: `t = threading.Thread(target=lambda: os.open("/proc/thread-self/stat", 0)); t.start(); t.join()
while len(os.listdir("/proc/self/task")) > 1: time.sleep(.01)`},
		"trial restore failed": {fault: `os.open("/proc/self/fdinfo/%d" % os.dup2(1, 99), 0)`, flag: "--preflight"},
		"no longer writable":   {fault: `f = open("map", "w+"); f.truncate(1); m = mmap.mmap(f.fileno(), 1); os.chmod("map", 0o400)`},
	}
	if os.Geteuid() == 0 {
		delete(cases, "no longer writable")
	}
	for want, c := range cases {
		t.Run(want, func(t *testing.T) {
			w := newWorld(t)
			l := w.python("wait('fault')\n" + c.fault + "\nwait('gate')")
			w.until("before fault")
			args := []string{"checkpoint", "--pid", pidArg(l), "--out", "ckpt"}
			var first Checkpoint
			w.lam(&first, args...)
			w.write("fault", nil)
			w.until("before gate")
			if out, code := w.tryLam(append(args, strings.Fields("--kill "+c.flag)...)...); code != 70 || !strings.Contains(out, want) {
				t.Errorf("exit code %d: %s", code, out)
			}
			if all := w.images(); len(all) != 1 || all[0].Epoch != first.Epoch {
				t.Errorf("images: %+v, want only %d", all, first.Epoch)
			}
			w.open()
			l.wantEnd(0)
		})
	}
}

func TestNamesThatAreNotUTF8(t *testing.T) {
	w := newWorld(t)
	w.clear("tmp")
	l := w.start("run", "bash", "-c", `n=$'gr\xf6\xdfe'; echo a >tmp/$n; ln -s $n tmp/link; exec 5>$n; echo b >&5; echo ready
		until [ -e gate ]; do sleep 0.01; done; echo c >&5; cat tmp/$n tmp/link $n`)
	w.until("ready")
	w.preflight(l, "--kill", "--own", w.dir+"/tmp")
	l.wantEnd(128 + int(unix.SIGKILL))
	w.clear("tmp")
	l = w.start("restart", "ckpt")
	w.open()
	if l.wantEnd(0); w.text() != "ready\na\na\nb\nc\n" {
		t.Errorf("the program said %q", w.text())
	}
}

// The trial succeeds beside a program that holds locks and addresses, and changes none of its files.
func TestTrialTouchesNothing(t *testing.T) {
	tier.Engine(t)
	w := newWorld(t)
	w.clear("data")
	server, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	formattest.Must(t, err, unix.Bind(server, &unix.SockaddrUnix{Name: w.dir + "/data/server"}))
	defer unix.Close(server)
	l := w.python(`
log = open("data/log", "a"); log.write("line"); log.flush(); fcntl.flock(log, fcntl.LOCK_EX)
f = open("data/map", "w+"); f.truncate(9000); m = mmap.mmap(f.fileno(), 0); m[0] = 1; fcntl.lockf(f, fcntl.LOCK_EX)
os.mkfifo("data/fifo"); fifo = os.open("data/fifo", os.O_RDWR); os.write(fifo, b"once")
os.mkdir("data/gone"); os.open("data/gone", 0); os.rmdir("data/gone")
u = socket.create_server("data/socket", family=socket.AF_UNIX); p = socket.create_server(("127.0.0.1", 0))
c = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); c.connect(os.path.abspath("data/server"))
wait("gate"); assert os.read(fifo, 99) == b"once"`)
	w.until("before gate")
	before := describeFiles(t, w.dir+"/data")
	events, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	formattest.Must(t, err)
	defer unix.Close(events)
	_, err = unix.InotifyAddWatch(events, w.dir+"/data", unix.IN_ATTRIB|unix.IN_MODIFY|unix.IN_CLOSE_WRITE|unix.IN_CREATE|unix.IN_DELETE|unix.IN_MOVE)
	formattest.Must(t, err)
	w.preflight(l)
	if after := describeFiles(t, w.dir+"/data"); after != before {
		t.Errorf("files before:\n%safter:\n%s", before, after)
	}
	buf := make([]byte, 4096)
	if n, err := unix.Read(events, buf); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("files were touched: %q, %v", buf[:max(n, 0)], err)
	}
	w.open()
	l.wantEnd(0)
}

// describeFiles lists the identity, times and contents of all below dir.
func describeFiles(t *testing.T, dir string) (text string) {
	formattest.Must(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var st unix.Stat_t
		var contents []byte
		if err = errors.Join(err, unix.Lstat(path, &st)); err == nil && e.Type().IsRegular() {
			contents, err = os.ReadFile(path)
		}
		text += fmt.Sprintln(path, st.Ino, st.Mode, st.Size, st.Mtim, st.Ctim, []byte(strings.TrimRight(string(contents), "\x00")))
		return err
	}))
	return text
}

// What a program does to its files after the epoch is no reason to refuse the image.
func TestChecksBesideChangingFiles(t *testing.T) {
	tier.Engine(t)
	w := newWorld(t)
	l := w.python(`
print("ready", flush=True)
while not os.path.exists("gate"):
    d = str(time.time_ns()); os.mkdir(d)
    with open(d + "/a", "wb+", 0) as f:
        f.write(b"x" * 9999); time.sleep(.005); f.truncate(0)
    os.remove(d + "/a"); os.rmdir(d)`)
	w.until("ready")
	for range 3 {
		w.preflight(l)
	}
	w.open()
	l.wantEnd(0)
}
