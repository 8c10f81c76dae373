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

	"github.com/lampause/lampause/test/tier"
)

// shellText runs on a terminal of somebody else's making: a shell with job control,
// which hands the terminal to each job and takes it back. It and the program of
// expectText end only once the file "end" exists, so that a late rollback still finds them.
const shellText = `
set -m
stty -echo cols 99 rows 33
for i in $(seq 1 40); do
  (sleep 0.01; [ -t 0 ] && : </dev/tty && echo "job $i $(stty size)")
  echo "line $i $(stty -a | grep -o ' -echo ')"
  test -c "$(tty)" || echo "no $(tty)"
  echo $i > at
done
while ((i++ < 150)); do
  read -t 0.01 x && echo "read $x"
  echo "line $i"
  echo $i > at
done
until [ -e end ]; do read -t 0.01 x && echo "read $x"; done
echo "the end $(stty size)"
`

// tmuxText and screenText have a server that leaves its caller.
const tmuxText = `
unset TMUX
mkfifo fifo
exec 9<>fifo
tmux -S ./sock -f /dev/null new-session -d -x 80 -y 24 'bash ./shell | tee said; read x; echo "typed $x" > typed; echo end > fifo'
until [[ -e said && $(<said) == *"the end"* ]]; do read -t 0.02 -u 9; done
tmux -S ./sock send-keys hello Enter
read -u 9
cat said typed
tmux -S ./sock kill-server 2>/dev/null || :
`

// expectText answers a program that asks again and again.
const expectText = `
log_user 0
set timeout 60
spawn bash -c {for i in $(seq 1 150); do printf "what is $i? "; read x </dev/tty; echo "it is $x"; echo $i > at; read -t 0.01; done
  until [ -e end ]; do read -t 0.01; done}
for {set i 1} {$i <= 150} {incr i} {
  expect -re {what is ([0-9]+)\? } {send "$expect_out(1,string)$i\r"} default {puts "silence"; exit 1}
  expect -re {it is ([0-9]+)\r\n} {puts $expect_out(1,string)} default {puts "no answer"; exit 1}
}
expect eof
puts [lindex [wait] 3]
`

// TestProgramsWithTerminals: programs that run others on a pseudo-terminal of their own
// are killed and restarted, and taken back in place; the output must be that of an
// undisturbed run.
func TestProgramsWithTerminals(t *testing.T) {
	tier.Engine(t)
	for _, f := range []foreign{
		{"script", "script", "script -q -e -c 'bash ./shell' typescript; grep -v ^Script typescript"},
		{"python pty.spawn", "/usr/bin/python3", `/usr/bin/python3 -c 'import pty; print(pty.spawn(["bash", "./shell"]))'`},
		{"expect", "expect", "expect ./expect"},
		{"tmux", "tmux", "exec bash ./tmux"},
		{"screen", "screen", "mkdir -p -m 700 screens; SCREENDIR=$PWD/screens screen -D -m -c /dev/null sh -c 'bash ./shell | tee said'; cat said"},
	} {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			if _, err := exec.LookPath(f.needs); err != nil {
				t.Skipf("%s is not installed", f.needs)
			}
			if f.needs == "screen" && exec.CommandContext(t.Context(), "whoami").Run() != nil {
				t.Skip("screen does not start for a user without a name")
			}
			argv := []string{"sh", "-c", f.shell}
			start := func() *world {
				w := newWorld(t)
				w.file = true
				w.write("shell", []byte(shellText))
				w.write("tmux", []byte(tmuxText))
				w.write("expect", []byte(expectText))
				return w
			}
			plain := start()
			plain.write("end", nil)
			want, err := plain.plain(argv)
			if err != nil || strings.Count(want, "\n") < 100 {
				t.Fatalf("undisturbed: %v: %q", err, want)
			}
			w := start()
			l := w.start(append([]string{"run"}, argv...)...)
			for _, at := range []int{10, 25} {
				w.reached(at)
				var c Checkpoint
				w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
				l.wantEnd(128 + int(unix.SIGKILL))
				l = w.start("restart", "ckpt")
			}
			w.reached(50)
			var c Checkpoint
			w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
			for _, at := range []int{60, 80} {
				w.reached(at)
				var r Rollback
				w.lam(&r, "rollback", "--pid", pidArg(l), "ckpt")
			}
			w.write("end", nil)
			l.wantEnd(0)
			if got := w.text(); got != want {
				a, b := strings.SplitAfter(got, "\n"), strings.SplitAfter(want, "\n")
				k := 0
				for k < min(len(a), len(b)) && a[k] == b[k] {
					k++
				}
				t.Errorf("%d bytes of output, want %d; from line %d on: %.200q, want %.200q", len(got), len(want), k+1, a[k:], b[k:])
			}
		})
	}
}

// reached waits until a program has written a number of at least n to the file "at".
func (w *world) reached(n int) {
	w.t.Helper()
	for range 20000 {
		b, _ := os.ReadFile(filepath.Join(w.dir, "at")) //nolint:errcheck // not there yet
		if k, err := strconv.Atoi(strings.TrimSpace(string(b))); err == nil && k >= n {
			return
		}
		time.Sleep(time.Millisecond)
	}
	w.t.Fatalf("step %d did not come; there is %q", n, w.text())
}

// TestShellsOnTerminals: a shell within script or tmux goes on at another terminal
// than the one that they were started on, with what was typed there in between.
func TestShellsOnTerminals(t *testing.T) {
	tier.Engine(t)
	for name, argv := range map[string][]string{
		"script": {"script", "-q", "-c", "bash --norc", "log"},
		"tmux":   {"tmux", "-S", "./socket", "-f", "/dev/null", "new-session", "bash --norc"},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := exec.LookPath(argv[0]); err != nil {
				t.Skipf("%s is not installed", argv[0])
			}
			t.Setenv("TERM", "vt100")
			t.Setenv("TMUX", "")
			w := newWorld(t)
			p := newTerminal(t)
			says := func(text string) {
				t.Helper()
				if _, err := p.master.WriteString(text); err != nil {
					t.Fatal(err)
				}
			}
			cmd, pid := p.start(t, w, append([]string{"run"}, argv...)...)
			says("x=41; echo begun-$((x))\r")
			p.until(t, "begun-41")
			for range 2 {
				says("echo half-") // of a command
				p.until(t, "echo half-")
				var c Checkpoint
				w.lam(&c, "checkpoint", "--kill", "--pid", strconv.Itoa(pid), "--out", "ckpt")
				_ = cmd.Wait()
				p = newTerminal(t)
				cmd, pid = p.start(t, w, "restart", "ckpt")
				says("$((x+=1))-$(test -c $(tty) && stty size)\r")
				p.until(t, "half-4")
			}
			p.until(t, "half-43-")
			says("exit 0\r")
			if err := cmd.Wait(); err != nil {
				t.Errorf("%v: %q", err, p.text())
			}
		})
	}
}

// TestTakenNumber: a pseudo-terminal whose number somebody else has by now gets another
// one, and a note says which; its program finds it by that.
func TestTakenNumber(t *testing.T) {
	tier.Engine(t)
	if _, err := exec.LookPath("script"); err != nil {
		t.Skip("script is not installed")
	}
	w := newWorld(t)
	w.file = true
	l := w.start("run", "script", "-q", "-c", `bash -c 'tty; until [ -e gate ]; do read -t 0.01; done; tty'`, "log")
	w.until("/dev/pts/")
	var c Checkpoint
	w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
	l.wantEnd(128 + int(unix.SIGKILL))
	first := strings.TrimSpace(w.text())
	for {
		p := newTerminal(t) // until the test's end
		a, aerr := strconv.Atoi(strings.TrimPrefix(p.slave.Name(), "/dev/pts/"))
		b, berr := strconv.Atoi(strings.TrimPrefix(first, "/dev/pts/"))
		if aerr != nil || berr != nil {
			t.Fatalf("%q, %q", p.slave.Name(), first)
		}
		if a >= b {
			break
		}
	}
	l = w.start("restart", "ckpt")
	w.open()
	l.wantEnd(0)
	names := strings.Fields(w.text())
	if len(names) != 2 || names[1] == first || !strings.Contains(l.errs.String(), "pseudo-terminal "+first+" is "+names[1]+" now") {
		t.Errorf("%q, and the notes %q", names, l.errs.String())
	}
}
