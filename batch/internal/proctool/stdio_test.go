package proctool

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// TestOwnStandardOutput: a script that gave itself a pipe as output, and left
// the one it was started with to a reader of its own, loses nothing by a
// rollback and a restart; nor what is still in the pipe when the script ends.
func TestOwnStandardOutput(t *testing.T) {
	for name, file := range map[string]bool{"file": true, "pipe": false} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.file = file
			l := w.start("run", "bash", "-c", `mkfifo tick; exec 9<>tick > >(tee log; sleep 0.1; tail -n 1 log) 2>&1
				for i in $(seq 1 40); do echo "step $i ok"; echo "error $i" >&2; [ -e gate ] || read -t 0.01 -u 9
					while [ $i = 39 ] && [ ! -e gate ]; do read -t 0.01 -u 9; done; done; true`)
			w.until("step 3 ")
			var c Checkpoint
			w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
			if file { // what went through a pipe is not taken back
				w.until("step 9 ")
				var r Rollback
				w.lam(&r, "rollback", "--pid", pidArg(l), "ckpt")
			}
			w.until("step 12 ")
			w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
			l.wantEnd(128 + int(unix.SIGKILL))
			w.open()
			w.start("restart", "ckpt").wantEnd(0)
			var want strings.Builder
			for i := range 40 {
				fmt.Fprintf(&want, "step %d ok\nerror %d\n", i+1, i+1)
			}
			log, err := os.ReadFile(filepath.Join(w.dir, "log"))
			if err != nil || string(log) != want.String() {
				t.Errorf("log has %q (%v)", log, err)
			}
			if w.text() != want.String()+"error 40\n" {
				t.Errorf("output is %q", w.text())
			}
		})
	}
}

// TestLogSharedWithTheCaller: a script whose output is a file restarts a program that writes to the same file. All
// lines follow each other, as they do with one offset.
func TestLogSharedWithTheCaller(t *testing.T) {
	w := newWorld(t)
	shell := exec.CommandContext(t.Context(), "timeout", "60", "bash", "-ec", `exec >log 2>&1; echo before
		"$0" proc run --pid-file pid sh -c 'echo one; until [ -e gate ]; do sleep 0.05; done; echo two' &
		until grep -q one log; do sleep 0.05; done
		"$0" proc checkpoint --kill --pid "$(cat pid)" --out ckpt >/dev/null 2>&1
		wait; touch gate
		"$0" proc restart ckpt
		echo after`, w.program())
	shell.Dir = w.dir
	err := shell.Run()
	log, _ := os.ReadFile(filepath.Join(w.dir, "log"))
	if got := regexp.MustCompile(`(?m)^lam: .*\n`).ReplaceAllString(string(log), ""); err != nil || got != "before\none\ntwo\nafter\n" {
		t.Errorf("%v, and the log has %q", err, log)
	}
}
