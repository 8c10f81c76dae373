package proctool

import (
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

func (w *world) shell(script string) string {
	w.t.Helper()
	cmd := exec.CommandContext(w.t.Context(), "sh", "-ec", script)
	cmd.Dir = w.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		w.t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// A program has read the first line of its input at the checkpoint, and reads the second after the restart.
func TestChangedInputs(t *testing.T) {
	tier.Engine(t)
	const (
		large   = "truncate -s 20M in"
		replace = "sed s/old/new/ in >tmp; mv tmp in"
		patch   = "printf 'first\nnew' 1<>in"
	)
	for name, c := range map[string]struct {
		before, own, since string // own is the program's work after the checkpoint
		open               string
		flag               string // resolves the refusal; "": there is none
		want               string
	}{
		"replaced":                  {since: replace, want: "old"},
		"program rebuilt":           {since: "rm prog; cp /bin/false prog", want: "old"},
		"changed in place":          {since: patch, flag: "--keep-changed", want: "new"},
		"changed, old one chosen":   {since: patch, flag: "--set-aside-changed", want: "old"},
		"open for update, replaced": {open: "+", since: replace + "; echo more >>in", flag: "--keep-changed", want: "new"},
		"large, replaced":           {before: large, since: replace, flag: "--keep-changed", want: "new"},
		"large, one byte and the same time": {
			before: large, since: "cp in tmp; printf x | dd of=tmp bs=1 seek=200000 conv=notrunc; touch -r in tmp; mv tmp in", flag: "--keep-changed", want: "old",
		},
		"large, copied again":       {before: large, since: "cp in tmp; mv tmp in", want: "old"},
		"large, appended to":        {before: large, since: "echo more >>in", want: "old"},
		"large, renamed by the job": {before: large, own: "mv in done; echo other >in", want: "old"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.shell("cp $(command -v perl) prog; mkfifo go; printf 'first\nold\n' >in; " + c.before)
			l := w.start("run", "./prog", "-e", `$| = 1; open(F, "$ARGV[0]<in") && open(U, "</proc/uptime") && open(G, "+<go") or die $!;
				sysread F, $x, 6; print "ready\n"; sysread G, $x, 1; system "$ARGV[1]\necho once >>result";
				print "worked\n"; sysread G, $x, 1; sysread F, $x, 4; print $x`, c.open, c.own)
			w.until("ready")
			w.lam(&Checkpoint{}, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
			w.shell("echo >go")
			w.until("worked")
			if err := unix.Kill(l.pid, unix.SIGKILL); err != nil {
				t.Fatal(err)
			}
			l.wantEnd(128 + int(unix.SIGKILL))
			w.shell(c.since)
			const state = "cksum in prog result"
			left, args := w.shell(state), []string{"restart", "ckpt"}
			if c.flag != "" {
				if out, code := w.tryLam(args...); code != job.ExitConflict || !strings.Contains(out, w.dir+"/in was") || w.shell(state) != left {
					t.Fatalf("want a refusal that changes nothing: exit code %d: %s", code, out)
				}
				args = []string{"restart", c.flag, "ckpt"}
			}
			l = w.start(args...)
			w.shell("printf '\n\n' >go")
			l.wantEnd(0)
			if got, files := w.text(), w.shell(state); !strings.HasSuffix(got, "worked\n"+c.want+"\n") || files != left {
				t.Errorf("output %q, want %q at its end; files:\n%swant:\n%s", got, c.want, files, left)
			}
		})
	}
}

// A file that is mapped privately and stored in the image is replaced after the checkpoint. The restart must
// not keep the mapping that it has made before the files went back.
func TestMappedFileGoesBack(t *testing.T) {
	tier.Engine(t)
	w := newWorld(t)
	w.shell("mkfifo go; echo old >in")
	l := w.start("run", "/usr/bin/python3", "-uc", `import mmap, os
f, go = open("in", "rb"), os.open("go", os.O_RDWR)
m = mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ)
print("ready"); os.read(go, 1)
os.system("echo new >tmp; mv tmp in")
print("worked"); os.read(go, 1)
print(m[:3].decode())`)
	w.until("ready")
	w.lam(&Checkpoint{}, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
	w.shell("echo >go")
	w.until("worked")
	if err := unix.Kill(l.pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	l.wantEnd(128 + int(unix.SIGKILL))
	l = w.start("restart", "ckpt")
	w.shell("printf '\n\n' >go")
	if l.wantEnd(0); !strings.HasSuffix(w.text(), "worked\nold\n") {
		t.Errorf("output %q", w.text())
	}
}

// Each checkpoint is a command of its own. It shares the copies with the one before, unless these are damaged.
func TestCheckpointsShareInputs(t *testing.T) {
	tier.Engine(t)
	w := newWorld(t)
	w.shell("mkfifo go; yes old | head -c 9000000 >in")
	l := w.start("run", "sh", "-c", "exec 3<in 4<>go; echo ready; read x <&4; tail -n 1 <&3")
	w.until("ready")
	const copies = "find ckpt -name 'u1-*.pages' -size +8M"
	checkpoint := func(want string) {
		t.Helper()
		w.lam(&Checkpoint{}, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
		if got := w.shell(copies + ` -printf '%i\n' | sort -u | wc -l`); got != want+"\n" {
			t.Fatalf("copies: %q, want %s", got, want)
		}
	}
	checkpoint("1")
	w.shell("f=$(" + copies + "); chmod u+w $f; printf x | dd of=$f bs=1 seek=4000000 conv=notrunc")
	checkpoint("2")
	checkpoint("2")
	if err := unix.Kill(l.pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	l.wantEnd(128 + int(unix.SIGKILL))
	w.shell("echo new >x; mv x in; rm -r ckpt/1 ckpt/2")
	l = w.start("restart", "ckpt")
	w.shell("echo >go")
	if l.wantEnd(0); !strings.HasSuffix(w.text(), "old\n") {
		t.Errorf("output %q", w.text())
	}
}

// A program that is rebuilt while it runs is stored once, and not as memory of its process.
func TestRebuiltProgramIsKeptOnce(t *testing.T) {
	tier.Engine(t)
	w := newWorld(t)
	w.shell(`mkfifo go; echo 'const char table[9000000] = {[0 ... 8999] = 1}; long read(); int puts(), fflush(), open();
		int main(void) { char c; int f = open("go", 2); puts("ready"); fflush(0); read(f, &c, 1); return table[c] + 6; }' |
		gcc -std=gnu11 -w -xc - -o prog; yes | dd of=prog bs=100000 seek=2 count=85 iflag=fullblock conv=notrunc`)
	l := w.start("run", "./prog")
	w.until("ready")
	w.shell("rm prog; cp /bin/false prog")
	for range 2 {
		w.lam(&Checkpoint{}, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
	}
	if got := w.shell(`find ckpt -size +8M -printf '%i\n' | sort -u | wc -l`); got != "1\n" {
		t.Errorf("copies: %q, want 1", got)
	}
	w.lam(&Rollback{}, "rollback", "--pid", pidArg(l), "ckpt")
	if err := unix.Kill(l.pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	l.wantEnd(128 + int(unix.SIGKILL))
	w.shell("rm -r ckpt/1")
	l = w.start("restart", "ckpt")
	w.shell("echo >go")
	l.wantEnd(7)
}
