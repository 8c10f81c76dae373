package proctool

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestConfinedAlike: a program that is confined by Landlock as lam itself is comes
// back, and one that is confined once more is refused.
func TestConfinedAlike(t *testing.T) {
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	const script = `
"$LAM" proc run --pid-file pid "$@" >out &
for i in $(seq 1000); do ! grep -q "step 1 " out || break; sleep 0.01; done
"$LAM" proc checkpoint --pid $(cat pid) --out ckpt && "$LAM" proc rollback --pid $(cat pid) ckpt
code=$?
touch gate
wait $! && exit $code`
	confined, worker := build(t, "confined"), build(t, "worker")
	for name, c := range map[string]struct {
		program []string
		refused bool
	}{
		"alike":     {[]string{worker, "2", "12", "1", "/dev/null"}, false},
		"once more": {[]string{confined, worker, "2", "12", "1", "/dev/null"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), confined, append([]string{"/bin/sh", "-c", script, "sh"}, c.program...)...)
			cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "LAM="+exe)
			said, err := cmd.CombinedOutput()
			if cmd.ProcessState.ExitCode() == 77 {
				t.Skip("this kernel has no Landlock for sockets")
			}
			if refused := err != nil && strings.Contains(string(said), "confined by Landlock"); refused != c.refused || err != nil && !refused {
				t.Errorf("%v: %s", err, said)
			}
			if out, err := os.ReadFile(filepath.Join(cmd.Dir, "out")); err != nil || !strings.Contains(string(out), "step 11 ") {
				t.Errorf("%v: the program did not go on: %q", err, out)
			}
		})
	}
}

// TestConfinedSince: a program that confined itself after its checkpoint is refused
// before it is touched.
func TestConfinedSince(t *testing.T) {
	w := newWorld(t)
	w.file = true
	l := w.start("run", build(t, "attributes"), "landlock since")
	w.until("step 1 ")
	if strings.Contains(w.text(), "not possible here") {
		t.Skip("this kernel has no Landlock")
	}
	if err := w.proc("checkpoint", "--pid", pidArg(l), "--out", "ckpt"); err != nil {
		t.Fatal(err)
	}
	w.order("change")
	w.until("step 2 ")
	if out, code := w.tryLam("rollback", "--pid", pidArg(l), "ckpt"); code != 70 || !strings.Contains(out, "confined by Landlock") {
		t.Errorf("exit code %d: %s", code, out)
	}
	if err := os.Remove(filepath.Join(w.dir, "go")); err != nil {
		t.Fatal(err)
	}
	if out, code := w.tryLam("check", "--pid", pidArg(l)); !strings.Contains(out, "confined by Landlock") {
		t.Errorf("exit code %d: %s", code, out)
	}
}
