package readers

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// start runs a script until the test ends, and returns its process.
func start(t *testing.T, script string) int {
	t.Helper()
	cmd := exec.Command("bash", "-c", script) //nolint:forbidigo // ended below
	cmd.SysProcAttr = &unix.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = unix.Kill(-cmd.Process.Pid, unix.SIGKILL)
		_ = cmd.Wait()
	})
	return cmd.Process.Pid
}

// appears waits until a process of that name is among the readers.
func appears(t *testing.T, w *Wait, name string) {
	t.Helper()
	for limit := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
		r, err := w.among(true)
		if err != nil || time.Now().After(limit) {
			t.Fatalf("readers %v, %v; want %s", r.names, err, name)
		}
		if slices.Contains(r.names, name) {
			return
		}
	}
}

// TestReaderLeftBehind: a server that was left behind with an input which has
// ended reads nothing any more. That it does something now and then is no reason
// to wait for it for ever; meanwhile it is said who is waited for.
func TestReaderLeftBehind(t *testing.T) {
	root := start(t, "true | while :; do sleep 0.01; done")
	below := func() ([]int, error) {
		list, err := procfs.Tree(root)
		return list[min(1, len(list)):], err
	}
	var said []string
	w := &Wait{
		Below: below,
		Sleep: func(d time.Duration) bool { time.Sleep(d); return true },
		Say:   func(s string) { said = append(said, s) },
	}
	appears(t, w, "sleep")
	most := patience{idle: 400 * time.Millisecond, slow: time.Second, busy: time.Second}
	if err := await(*w, most); err != nil {
		t.Fatal(err)
	}
	if out := strings.Join(said, "\n"); !strings.Contains(out, "waiting for bash") || !strings.Contains(out, "read nothing for 1s") {
		t.Errorf("it said %q", out)
	}
}

// TestWriterIsNoReader: a process that has the writing end of a pipe which nobody reads
// any more, as one that it got from whoever started it, reads nothing.
func TestWriterIsNoReader(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sleep", "60") //nolint:forbidigo // ended below
	cmd.ExtraFiles = []*os.File{w}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	wait := Wait{Below: func() ([]int, error) { return []int{cmd.Process.Pid}, nil }}
	for _, open := range []bool{true, false} {
		if got, err := wait.among(open); err != nil || len(got.names) > 0 {
			t.Errorf("readers %v, %v", got.names, err)
		}
	}
}

// TestEndlessPipe: a pipeline that was left behind may go on for ever.
func TestEndlessPipe(t *testing.T) {
	root := start(t, "yes | while read -r l; do :; done")
	var slept time.Duration
	var said string
	w := Wait{
		Below: func() ([]int, error) { return procfs.Tree(root) },
		Sleep: func(d time.Duration) bool { time.Sleep(d); slept += d; return slept < time.Minute },
		Say:   func(s string) { said = s },
	}
	appears(t, &w, "bash")
	if err := await(w, patience{idle: time.Minute, slow: time.Minute, busy: time.Minute, open: time.Second}); err != nil {
		t.Fatal(err)
	}
	if slept > 2*time.Second || !strings.Contains(said, "somebody still writes to") {
		t.Errorf("it was waited for, for %v, and told %q", slept, said)
	}
}

func TestPatience(t *testing.T) {
	for _, c := range []struct {
		idle, unread, ran time.Duration
		want              string
	}{
		{0, 0, 0, ""},
		{4 * time.Second, 4 * time.Second, 0, "did nothing for 3s"},
		{0, 50 * time.Second, 0, ""},
		{0, 61 * time.Second, time.Second, "read nothing for 1m0s"},
		{0, 61 * time.Second, 50 * time.Second, ""},
		{0, 601 * time.Second, 600 * time.Second, "read nothing for 10m0s"},
	} {
		if got := usual().over(c.idle, c.unread, c.ran); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
