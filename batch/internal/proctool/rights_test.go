package proctool

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// rights returns what every thread of a process may do.
func rights(t *testing.T, pid int) string {
	t.Helper()
	tids, err := procfs.Tasks(pid)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, tid := range tids {
		b, err := os.ReadFile("/proc/" + strconv.Itoa(tid) + "/status")
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, regexp.MustCompile(`(?m)^(Uid|Gid|Groups|Cap\w+|NoNewPrivs):.*\n`).FindAllString(string(b), -1)...)
	}
	return strings.Join(out, "")
}

// TestRightsStayGivenUp: a program has no more rights after a restart than it
// had before, in none of its threads.
func TestRightsStayGivenUp(t *testing.T) {
	drops := map[string][]string{
		"capabilities": {"--no-new-privs", "--inh-caps", "-all", "--ambient-caps", "-all"},
	}
	if os.Geteuid() == 0 {
		drops["user"] = []string{"--reuid", "1500", "--regid", "1600", "--groups", "7,1600"}
		drops["all but one"] = []string{
			"--reuid", "1500", "--regid", "1500", "--clear-groups", "--bounding-set", "-sys_boot",
			"--inh-caps", "-all,+net_bind_service", "--ambient-caps", "-all,+net_bind_service", "--securebits", "+noroot",
		}
	}
	for name, flags := range drops {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.share()
			worker := filepath.Join(w.dir, "worker")
			if out, err := exec.CommandContext(t.Context(), "cp", build(t, "worker"), worker).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			l := w.start(append(append([]string{"run", "setpriv"}, flags...), worker, "2", "4000", "4", "/dev/null")...)
			w.until("step 1 ")
			want := rights(t, l.pid)
			var c Checkpoint
			w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
			var r Rollback
			w.lam(&r, "rollback", "--pid", pidArg(l), "ckpt")
			if got := rights(t, l.pid); got != want {
				t.Errorf("after a rollback:\n%swant:\n%s", got, want)
			}
			w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
			l.wantEnd(128 + int(unix.SIGKILL))
			l = w.start("restart", "ckpt")
			if got := rights(t, l.pid); got != want {
				t.Errorf("after a restart:\n%swant:\n%s", got, want)
			}
			if err := unix.Kill(l.pid, unix.SIGKILL); err != nil {
				t.Fatal(err)
			}
			l.wantEnd(128 + int(unix.SIGKILL))
		})
	}
}

// TestRestartWithoutNewPrivs: a restart from a unit or container that may gain no
// rights goes well, and says what differs.
func TestRestartWithoutNewPrivs(t *testing.T) {
	w := newWorld(t)
	l := w.start("run", build(t, "worker"), "2", "4000", "4", "/dev/null")
	w.until("step 1 ")
	if strings.Contains(rights(t, l.pid), "NoNewPrivs:\t1") {
		t.Skip("these tests may gain no rights themselves")
	}
	var c Checkpoint
	w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
	l.wantEnd(128 + int(unix.SIGKILL))
	runtime.LockOSThread() // for good: the thread ends with the test
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	l = w.start("restart", "ckpt")
	if got := rights(t, l.pid); strings.Contains(got, "NoNewPrivs:\t0") {
		t.Errorf("after the restart:\n%s", got)
	}
	if err := unix.Kill(l.pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	l.wantEnd(128 + int(unix.SIGKILL))
	if !strings.Contains(l.errs.String(), "no_new_privs") {
		t.Errorf("nothing is said: %s", l.errs.String())
	}
}

// share lets other users into the world's directory.
func (w *world) share() {
	w.t.Helper()
	for _, dir := range []string{w.dir, filepath.Dir(w.dir)} {
		if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // it holds nothing secret
			w.t.Fatal(err)
		}
	}
}
