package carry_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/rerun/shell"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
)

// siteJob is a script of the site's user that gets another allocation in every run. It starts its program with
// $LAM. At gate N the program makes the directory $GATES/reached.N, and waits for $GATES/open.N.
type siteJob struct {
	t                *testing.T
	site             *sitetest.Site
	bin, top, script string
	lam              string       // $LAM
	asRoot           string       // commands that prepare the host
	prolog           func(string) // gets $TMPDIR before a run; may be nil
	atGate           func(int)    // may be nil

	said strings.Builder // standard error of all runs
}

// siteTools returns a directory with lam, the command gate, and testdata/site.
func siteTools(t *testing.T) string {
	t.Helper()
	bin := publicDir(t)
	formattest.Must(t, os.CopyFS(bin, os.DirFS("testdata/site")))
	install(t, bin)
	return bin
}

func newSiteJob(t *testing.T, bin, script string) *siteJob {
	t.Helper()
	dir, err := os.MkdirTemp("", "site") // short enough for sockets
	formattest.Must(t, err)
	j := &siteJob{t: t, site: sitetest.New(t, dir), bin: bin, script: script}
	j.makeHome()
	j.lam = "lam batch --grace 5m --requeue true --files-exempt " + j.top + "/gates"
	return j
}

func (j *siteJob) makeHome() {
	j.top = publicDir(j.t)
	formattest.Must(j.t, os.Mkdir(j.top+"/work", 0o755), os.Mkdir(j.top+"/gates", 0o755))
	for _, name := range []string{"", "/work", "/gates"} {
		formattest.Must(j.t, os.Chown(j.top+name, j.site.UID, j.site.GID))
	}
}

func (j *siteJob) open(gate int) { formattest.Write(j.t, fmt.Sprint(j.top, "/gates/open.", gate), "") }

// run runs the script once, and returns its exit code. At the gate, unless that is 0, the time is over: all
// processes of the script get the signal.
func (j *siteJob) run(gate int, signal syscall.Signal) int {
	t := j.t
	t.Helper()
	session := j.site.NewSession(t, j.site.UID, 1)
	defer session.End(t)
	if j.prolog != nil {
		j.prolog(session.TmpDir)
	}
	argv := []string{"bash", "-c", "exec >../out\n" + j.script + "\nexit $?"}
	if os.Getuid() == 0 {
		argv = slices.Concat([]string{"unshare", "--mount", j.site.HostScript(), "sh", "-ec", j.asRoot + "\nexec \"$@\"", "sh"}, j.site.AsUser(), argv)
	}
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Stderr, cmd.WaitDelay, cmd.SysProcAttr = j.top+"/work", &j.said, limit, &syscall.SysProcAttr{Setsid: true}
	cmd.Env = []string{
		"PATH=" + j.bin + ":/usr/bin:/bin", "BIN=" + j.bin, "HOME=" + j.top, "GATES=" + j.top + "/gates", "LAM=" + j.lam,
		"PBS_JOBID=7", "TMPDIR=" + session.TmpDir, "LOCAL=" + session.TmpDir,
	}
	formattest.Must(t, cmd.Start())
	kill := context.AfterFunc(ctx, func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }() // after lam, which shares standard error
	for reached := gate == 0; !reached; {
		select {
		case err := <-done:
			t.Fatalf("ended before gate %d: %v\n%s", gate, err, &j.said)
		case <-time.After(10 * time.Millisecond):
			reached = syscall.Access(fmt.Sprint(j.top, "/gates/reached.", gate), 0) == nil
		}
	}
	if gate > 0 {
		if j.atGate != nil {
			j.atGate(gate)
		}
		formattest.Must(t, syscall.Kill(-cmd.Process.Pid, signal))
		defer j.open(gate)
	}
	if err := <-done; cmd.ProcessState == nil {
		t.Fatal(err)
	}
	kill()
	time.Sleep(5 * shell.Tick) // only the times of files tell this run's changes from those of the next
	if left, _ := filepath.Glob(session.TmpDir + "/lam-*"); len(left) > 0 && signal != syscall.SIGKILL {
		t.Errorf("left on the node: %q\n%s", left, &j.said)
	}
	return cmd.ProcessState.ExitCode()
}

// threeRuns ends the first run by the time limit and the second by a signal, and compares the results of the
// third with those of the script without lam.
func (j *siteJob) threeRuns(second syscall.Signal) {
	t := j.t
	t.Helper()
	j.run(1, syscall.SIGTERM)
	j.run(2, second)
	if code := j.run(0, 0); code != 0 || strings.Count(j.said.String(), "goes on from checkpoint") != 2 {
		t.Fatalf("exit %d, want 0 after two restarts:\n%s", code, &j.said)
	}
	progtest.WantSettled(t, j.said.String())
	progtest.WantNoRefusal(t, j.said.String())
	plain := &siteJob{t: t, site: j.site, bin: j.bin, script: j.script, asRoot: j.asRoot}
	plain.makeHome()
	plain.open(1)
	plain.open(2)
	code := plain.run(0, 0)
	want, err := os.ReadFile(plain.top + "/out")
	if code != 0 || len(want) == 0 {
		t.Fatalf("without lam: exit %d, output %q\n%s", code, want, &plain.said)
	}
	formattest.Must(t, err, os.RemoveAll(j.top+"/work/.lam"))
	wantOutput(t, j.top+"/out", string(want))
	if want, got := progtest.Tree(t, plain.top+"/work"), progtest.Tree(t, j.top+"/work"); got != want {
		t.Errorf("files differ:%s\n%s", progtest.Difference(want, got), &j.said)
	}
}

// wantEnd runs the script to its end.
func (j *siteJob) wantEnd(code int, text string) {
	j.t.Helper()
	if got := j.run(0, 0); got != code || !strings.Contains(j.said.String(), text) {
		j.t.Fatalf("exit %d, want %d and %q:\n%s", got, code, text, &j.said)
	}
}
