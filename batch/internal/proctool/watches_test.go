package proctool

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/tier"
)

// tailText writes lines to a file, and prints those that tail -f tells of. It starts
// no other process: one that has ended would keep it from going back in place.
const tailText = `
mkfifo clock
exec 4>>log 5<>clock
exec 3< <(exec tail -n +1 -f log)
tail=$!
for i in $(seq 0 11); do
  echo "step $i ok" >&4
  read -r line <&3
  echo "$line"
  read -r -t 0.02 <&5
done
until [ -e gate ]; do read -r -t 0.01 <&5; done
echo end >&4
read -r line <&3
echo "$line"
kill $tail
`

// watching checks that a process of the tree has an inotify descriptor: tail does
// without one where it does not trust the file system.
func watching(t *testing.T, l *life) {
	t.Helper()
	// tail prints what the file has before it starts to watch.
	for deadline := time.Now().Add(10 * time.Second); !hasInotify(t, l); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Skip("tail does not use inotify here")
		}
	}
}

func hasInotify(t *testing.T, l *life) bool {
	t.Helper()
	pids, err := procfs.Tree(l.pid)
	if err != nil {
		t.Fatal(err)
	}
	for _, pid := range pids {
		links, err := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/fd/*")
		if err != nil {
			t.Fatal(err)
		}
		for _, link := range links {
			if to, err := os.Readlink(link); err == nil && to == "anon_inode:inotify" {
				return true
			}
		}
	}
	return false
}

// TestTail: tail -f tells every line once, whatever happens to it and to who writes.
func TestTail(t *testing.T) {
	for _, name := range []string{"bash", "tail"} {
		if _, err := exec.LookPath(name); err != nil {
			t.Skip(err)
		}
	}
	argv := []string{"run", "bash", "-c", tailText}
	plain := newWorld(t)
	plain.open()
	plain.start(argv...).wantEnd(0)
	for name, disturb := range map[string]func(w *world, l *life) *life{
		"restart": func(w *world, l *life) *life {
			for _, at := range []string{"step 1 ", "step 4 ", "step 8 "} {
				w.until(at)
				var c Checkpoint
				w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
				l.wantEnd(128 + int(unix.SIGKILL))
				l = w.start("restart", "ckpt")
			}
			return l
		},
		"rollback": func(w *world, l *life) *life {
			w.until("step 2 ")
			var c Checkpoint
			w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
			for _, at := range []string{"step 4 ", "step 7 ", "step 11 "} {
				w.until(at)
				var r Rollback
				w.lam(&r, "rollback", "--pid", pidArg(l), "ckpt")
			}
			return l
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.file = true
			l := w.start(argv...)
			w.until("step 0 ")
			watching(t, l)
			l = disturb(w, l)
			w.open()
			l.wantEnd(0)
			if got, want := w.text(), plain.text(); got != want {
				t.Errorf("output differs:\n%s\nwant:\n%s", got, want)
			}
		})
	}
}

// TestWrittenMeanwhile: lines that somebody else wrote while the program was away are
// told when it is back.
func TestWrittenMeanwhile(t *testing.T) {
	w := newWorld(t)
	w.file = true
	w.write("log", []byte("first\n"))
	l := w.start("run", "tail", "-n", "+1", "-f", "log")
	w.until("first\n")
	watching(t, l)
	if err := w.proc("checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt"); err != nil {
		t.Fatal(err)
	}
	l.wantEnd(128 + int(unix.SIGKILL))
	w.write("log", []byte("first\nsecond\n"))
	l = w.start("restart", "ckpt")
	w.until("first\nsecond\n")
	if err := unix.Kill(l.pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	l.wantEnd(128 + int(unix.SIGKILL))
}

// TestFindWatched: a program watches what nothing but the kernel or a search tells the
// path of. What is not found is refused by name, as are events that were not read.
func TestFindWatched(t *testing.T) {
	tier.Engine(t)
	const head = `$| = 1; $fd = syscall(294, 0); sub watch { $_[0] .= ""; syscall(254, $fd, "$_[0]\0", 0x102) > 0 or die "$_[0]: $!" }
sub await { until (-e $_[0]) { select(undef, undef, undef, 0.01) } } open(F, "<&=", $fd) or die; `
	const tail = ` print "step 1 ok\n"; await("gate"); open(G, ">", "$d/x"); sysread(F, $e, 4096) or die; print "told of ", unpack("x16 Z*", $e), "\n"`
	for name, c := range map[string]struct{ program, refused string }{
		"tree":   {`$d = "."; for (1..5) { $d .= "/" . "d" x $_; mkdir($d); push(@d, $d) } watch($_) for @d;`, ""},
		"hidden": {`$d = "hid" . "den"; mkdir($d); $d .= "/in"; mkdir($d); watch($d); chmod(0300, "hid" . "den");`, "was not found"},
		"unread": {`$d = "d"; mkdir($d); watch($d); open(G, ">", "$d/unread");`, "has not read all events"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.file = true
			l := w.start("run", "perl", "-e", head+c.program+tail)
			w.until("step 1 ")
			err := w.proc("checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
			want := "step 1 ok\ntold of x\n"
			switch {
			case c.refused == "" || name == "hidden" && os.Getuid() == 0: // the kernel tells root
				if err != nil {
					t.Fatal(err)
				}
				l.wantEnd(128 + int(unix.SIGKILL))
				l = w.start("restart", "ckpt")
			case err == nil || !strings.Contains(err.Error(), c.refused):
				t.Errorf("no %q in %v", c.refused, err)
			}
			if name == "unread" {
				want = "step 1 ok\ntold of unread\n"
			}
			w.open()
			l.wantEnd(0)
			if w.text() != want {
				t.Errorf("%q, want %q", w.text(), want)
			}
			_ = os.Chmod(filepath.Join(w.dir, "hidden"), 0o700) //nolint:gosec // so that it can be removed
		})
	}
}
