package carry_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// counted is what testdata/count.sh prints when nobody disturbs it.
func counted(t *testing.T, steps int) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "testdata/count.sh", fmt.Sprint(steps), "0").Output()
	if _, ended := err.(*exec.ExitError); !ended { //nolint:errorlint // it ends with 3
		t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

// notes are the lines of lam, of srun and of Slurm itself in the output of a job, and what Open MPI
// says of a user without a shell.
var notes = regexp.MustCompile(`(?m)^(lam: |` + slurm.Notice + `|\[\S+\] WARNING: local probe ).*\n`)

// install puts lam and the program into the directory that all nodes share.
func install(t *testing.T, dir string) {
	t.Helper()
	if err := progtest.Programs(t.Context(), "../../..", dir); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile("testdata/count.sh")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "count.sh"), text, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// wantOutput compares the output of a job with that of an undisturbed run.
func wantOutput(t *testing.T, path, want string) {
	t.Helper()
	got, err := os.ReadFile(path)
	if err != nil {
		t.Error(err)
		return
	}
	progtest.WantSettled(t, string(got))
	progtest.WantNoRefusal(t, string(got))
	if clean := notes.ReplaceAllString(string(got), ""); clean != want {
		t.Errorf("%s:\n%s\nwant\n%s", filepath.Base(path), got, want)
	}
}

const limit = 5 * time.Minute

// TestSignalledByTheSite: where Slurm tracks processes by their parents, it ends the
// program itself when the job is preempted. It goes on from the last checkpoint in
// the background, or begins anew.
func TestSignalledByTheSite(t *testing.T) {
	tier.Site(t)
	c := slurmtest.Start(t)
	install(t, c.Dir)
	id := c.Submit("#!/bin/bash\nlam srun --lam-interval=1s ./count.sh 60 0.1 | tee log\n", "--output=out")
	c.AwaitFile(".lam/slurm-lam-"+id+"/*/*/COMMITTED", limit)
	urgent := c.Submit("#!/bin/sh\n", "--partition=urgent", "--exclusive", "--nodes=2")
	c.Await(urgent, limit, "COMPLETED")
	c.Await(id, limit, "COMPLETED")
	wantOutput(t, filepath.Join(c.Dir, "log"), counted(t, 60))
	if text, err := os.ReadFile(filepath.Join(c.Dir, "out")); err != nil || !strings.Contains(string(text), "goes on from checkpoint") {
		t.Errorf("%v: it began anew:\n%s", err, text)
	}
}

// TestCheckpointBeforeTheEnd: where a script has a cluster of its own, the signal that Slurm sends
// some time before the end of a job (--signal=USR1@300) takes a checkpoint.
func TestCheckpointBeforeTheEnd(t *testing.T) {
	tier.Site(t)
	c := slurmtest.Start(t)
	install(t, c.Dir)
	id := c.Submit(`#!/bin/bash
export LAM_RUNTIME_DIR=$(mktemp -d) LAM_STATE_DIR=$(mktemp -d)
lam boot --local 3 >boot 2>&1
srun -n1 mpirun --ckpt-signal USR1 --ckpt-interval off sh -c 'touch begun; exec ./count.sh 60 0.1'
lam halt >halt 2>&1
rm -rf $LAM_RUNTIME_DIR $LAM_STATE_DIR # lam halt removes those that hold nothing more
`, "--output=out")
	c.AwaitFile("begun", limit)
	if out, err := c.Command("scancel", "--signal=USR1", id).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c.Await(id, limit, "COMPLETED")
	if text, err := os.ReadFile(filepath.Join(c.Dir, "out")); err != nil || !regexp.MustCompile(`job `+id+`: epoch \d+ committed`).Match(text) {
		t.Errorf("%v: no checkpoint:\n%s", err, text)
	}
}

// TestAnyBatchSystem plays one that knows nothing of lam: it runs a script in a
// session of its own, asks everything in it to end after some seconds, kills what is
// left, and runs the script again when somebody asked for that. So does its user when
// the script's last program had ended, and the script had not.
func TestAnyBatchSystem(t *testing.T) {
	tier.Engine(t)
	const script = `set -eo pipefail
echo begin
seq 1 300000 | lam batch --requeue 'touch again' wc -l
(sleep 0.1; echo late) | lam batch --requeue 'touch again' sh -c 'cat; sleep 0.5'
lam batch --requeue 'touch again' ./count.sh 20 0.1 2>&1 | tee log || true
lam batch --requeue 'touch again' sh -c 'cat; exec ./count.sh 30 0.1' <<<input || echo end $?
`
	for name, flags := range map[string]int{"new output": os.O_TRUNC, "continued": os.O_APPEND} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			install(t, dir)
			asked := 0
			for again := true; again; {
				if asked == 20 {
					said, err := os.ReadFile(filepath.Join(dir, "out"))
					t.Fatalf("it does not end: %v\n%s", err, said)
				}
				// Runs get longer, as a slow machine spends most of a short one on the finished calls.
				again = play(t, dir, script, flags, time.Duration(1500+200*asked)*time.Millisecond)
				if os.Remove(filepath.Join(dir, "again")) == nil {
					asked++
					again = true
				}
			}
			if asked < 2 {
				t.Errorf("lam asked for %d more runs", asked)
			}
			first := counted(t, 20)
			wantOutput(t, filepath.Join(dir, "log"), first)
			wantOutput(t, filepath.Join(dir, "out"), "begin\n300000\nlate\n"+first+"input\n"+counted(t, 30)+"end 3\n")
		})
	}
}

// play is one run of a job; it reports whether the script was ended.
func play(t *testing.T, dir, script string, flags int, length time.Duration) (ended bool) {
	t.Helper()
	out, err := os.OpenFile(filepath.Join(dir, "out"), os.O_CREATE|os.O_WRONLY|flags, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	cmd := exec.CommandContext(t.Context(), "bash", "-c", script)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, out, out
	cmd.Env = append(os.Environ(), "PBS_JOBID=77.server", "PATH="+dir+":"+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	session := -cmd.Process.Pid
	timer := time.AfterFunc(length, func() { _ = syscall.Kill(session, syscall.SIGTERM) })
	defer timer.Stop()
	_ = cmd.Wait() // its exit code is the script's business
	ended = !cmd.ProcessState.Exited()
	for end := time.Now().Add(20 * time.Second); syscall.Kill(session, 0) == nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Error("something of the job goes on")
			_ = syscall.Kill(session, syscall.SIGKILL)
		}
	}
	return ended
}

// TestFilesOfKilledRuns: a program whose runs are killed without warning goes on from an
// older image each time. Its files have to go back with it, or steps are in them twice.
func TestFilesOfKilledRuns(t *testing.T) {
	tier.Engine(t)
	bins := t.TempDir()
	if err := progtest.Programs(t.Context(), "../../..", bins); err != nil {
		t.Fatal(err)
	}
	habits := progtest.Habits(t, "../../..", bins)
	for i, habit := range habits[:2] {
		t.Run([]string{"scripts", "python"}[i], func(t *testing.T) {
			t.Parallel()
			top := t.TempDir()
			want, got := filepath.Join(top, "want"), filepath.Join(top, "got")
			const steps = " . 60 0.05"
			run := func(dir, command string) *exec.Cmd {
				cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", command)
				cmd.Dir, cmd.Env = dir, append(os.Environ(), "HOME="+bins, "TMPDIR="+bins, "PATH="+bins+":"+os.Getenv("PATH"))
				return cmd
			}
			for _, dir := range []string{want, got} {
				if err := os.Mkdir(dir, 0o755); err != nil {
					t.Fatal(err)
				}
			}
			if out, err := run(want, "exec "+habit+steps).CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			images := filepath.Join(top, "images")
			again := "exec lam batch --lam-interval=100ms --lam-dir=" + images + " " + habit + steps
			said := ""
			for range 2 {
				seen, _ := filepath.Glob(images + "/*/*/*/COMMITTED")
				cmd := run(got, again)
				var out strings.Builder
				cmd.Stdout, cmd.Stderr = &out, &out
				if err := cmd.Start(); err != nil {
					t.Fatal(err)
				}
				for begin := time.Now(); ; time.Sleep(20 * time.Millisecond) {
					now, _ := filepath.Glob(images + "/*/*/*/COMMITTED")
					if len(now) > 0 && now[len(now)-1] != append(seen, "")[max(0, len(seen)-1)] {
						break
					}
					if time.Since(begin) > limit {
						t.Fatalf("no checkpoint\n%s", out.String())
					}
				}
				time.Sleep(300 * time.Millisecond) // files change after the image was taken
				if err := cmd.Process.Kill(); err != nil {
					t.Fatal(err)
				}
				_ = cmd.Wait()
				said += out.String()
			}
			out, err := run(got, again).CombinedOutput()
			said += string(out)
			if want, got := progtest.Tree(t, want), progtest.Tree(t, got); err != nil || want != got {
				t.Errorf("%v: files differ: %s\n%s", err, progtest.Difference(want, got), said)
			}
			if strings.Count(said, "goes on from checkpoint") != 2 {
				t.Errorf("it did not go on from its images:\n%s", said)
			}
			if left, _ := filepath.Glob(top + "/.lampause-*"); len(left) > 0 { // journals; what was being changed in place stays set aside
				t.Errorf("left behind: %v", left)
			}
		})
	}
}
