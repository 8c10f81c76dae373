package proctool

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// What a restart could not restore decides its status, and that of every restart from a later image.
func TestFindingsStayWithTheProgram(t *testing.T) {
	w := newWorld(t)
	l := w.start("run", "sh", "-c", "echo ready; until [ -e gate ]; do sleep 0.05; done")
	w.until("ready")
	checkpoint := func(more ...string) {
		w.lam(&struct{}{}, append([]string{"checkpoint", "--pid", pidArg(l), "--out", "ckpt"}, more...)...)
	}
	checkpoint("--kill")
	l.end()
	l = w.start("restart", "--files", "truncate", "ckpt") // drops the journal of the image
	checkpoint("--kill")
	l.end()
	l = w.start("restart", "ckpt@1")
	checkpoint("--kill")
	l.wantEnd(128 + 9)
	l = w.start("restart", "ckpt")
	w.open()
	l.wantEnd(job.ExitInternal)
	if s := l.errs.String(); !strings.Contains(s, "the result may differ") || !strings.Contains(s, w.dir) {
		t.Errorf("%q", s)
	}
}

// The user empties a log that the program has open. That is named, and does not cost the program.
func TestLogEmptiedByTheUser(t *testing.T) {
	w := newWorld(t)
	l := w.start("run", "perl", "-e", `$| = 1; sub gate { print "at $_[0]\n"; select(undef, undef, undef, 0.05) until -e $_[0] }
		open(L, ">>log"); syswrite(L, "one\n"); gate("first"); syswrite(L, "two\n"); gate("gate")`)
	w.until("at first")
	w.lam(&Checkpoint{}, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
	w.write("first", nil)
	w.until("at gate")
	w.write("log", nil)
	if out, _ := w.tryLam("rollback", "--pid", pidArg(l), "ckpt"); !strings.Contains(out, "/log was changed by somebody else") {
		t.Errorf("%s", out)
	}
	w.open()
	l.wantEnd(job.ExitInternal)
}

// A shell's >> below --files-dir is rolled back. The
// commands get the pid of lam, as from $!.
func TestFilesDir(t *testing.T) {
	w, other := newWorld(t), t.TempDir()
	l := w.start("run", "--files-dir", other, "sh", "-c",
		`echo one >$0/log; echo ready; until [ -e first ]; do sleep 0.05; done; echo two >>$0/log; echo written; until [ -e gate ]; do sleep 0.05; done`, other)
	w.until("ready")
	var c Checkpoint
	if w.lam(&c, "checkpoint", "--pid", strconv.Itoa(l.cmd.Process.Pid), "--out", "ckpt"); c.PID != l.pid {
		t.Errorf("checkpoint of process %d, want %d", c.PID, l.pid)
	}
	first := fmt.Sprintf("ckpt@%d", c.Epoch)
	w.write("first", nil)
	w.until("written")
	w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", "ckpt", "--kill")
	l.end()
	l = w.start("restart", first)
	w.lam(&c, "checkpoint", "--pid", strconv.Itoa(l.cmd.Process.Pid), "--out", "ckpt")
	w.open()
	l.wantEnd(0)
	if got, err := os.ReadFile(other + "/log"); string(got) != "one\ntwo\n" {
		t.Errorf("%q, %v", got, err)
	}
}

// Without a journal, only the first restart of a program that its checkpoint has killed finds the files of the image.
func TestVerdictWithoutJournal(t *testing.T) {
	const count = `echo ready; until [ -e $0/first ]; do sleep 0.05; done; read n <count; echo $((n+1)) >count
		echo counted; until [ -e $0/last ]; do sleep 0.05; done`
	for name, c := range map[string]struct {
		recordedAtFirst, killed, ranSince bool
		status                            int
	}{
		"ran on":                   {status: job.ExitInternal},
		"killed":                   {killed: true},
		"killed, and restarted":    {killed: true, ranSince: true, status: job.ExitInternal},
		"restarted without, twice": {recordedAtFirst: true, killed: true, ranSince: true, status: job.ExitInternal},
	} {
		t.Run(name, func(t *testing.T) {
			if !c.recordedAtFirst {
				t.Setenv(kernel.WithoutEnv, "seccomp-notify,seccomp-trace")
			}
			w, gates := newWorld(t), t.TempDir()
			pass := func(gate string) {
				if err := os.WriteFile(gates+"/"+gate, nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			w.write("count", []byte("10\n"))
			l := w.start("run", "sh", "-c", count, gates)
			w.until("ready")
			w.lam(&Checkpoint{}, "checkpoint", "--pid", pidArg(l), "--out", "ckpt", "--kill="+strconv.FormatBool(c.killed))
			t.Setenv(kernel.WithoutEnv, "seccomp-notify,seccomp-trace")
			pass("first")
			if c.ranSince {
				l.end()
				l = w.start("restart", "ckpt")
			}
			if c.ranSince || !c.killed {
				w.until("counted")
				_ = syscall.Kill(l.pid, syscall.SIGKILL)
			}
			l.end()
			pass("last")
			l = w.start("restart", "ckpt")
			l.wantEnd(job.ExitInternal) // without interception, CPU times cannot continue
			_, findings, _ := strings.Cut(l.errs.String(), "check:\n")
			if got, _ := os.ReadFile(w.dir + "/count"); (string(got) == "11\n") != (c.status == 0) || strings.Contains(findings, "files in") != (c.status != 0) {
				t.Errorf("counted to %s, and found %s", got, findings)
			}
		})
	}
}
