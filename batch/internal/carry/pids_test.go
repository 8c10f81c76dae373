package carry_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// showsPIDs prints its own id, and those of a child before and after its gate. It waits without starting a process.
const showsPIDs = `#!/usr/bin/perl
sub child { my $pid = fork or exit; wait; print "$pid\n" }
$| = 1;
print "$$\n";
fork or exit for 1..50; 1 while wait > 0;
child;
open(F, ">", "$ARGV[0]/reached"); close F;
select(undef, undef, undef, 0.02) until -e "$ARGV[0]/open.1";
child;
`

// A job keeps the ids of its first run, whether or not that has left a checkpoint. It leaves a node with too few.
func TestPIDsOfLaterRuns(t *testing.T) {
	tier.Engine(t)
	bin := publicDir(t)
	install(t, bin)
	formattest.Must(t, os.WriteFile(bin+"/prog", []byte(showsPIDs), 0o755))
	for name, end := range map[string]syscall.Signal{"with a checkpoint": syscall.SIGTERM, "without": syscall.SIGKILL} {
		t.Run(name, func(t *testing.T) {
			j := newGatedJob(t, bin+"/prog", nil, os.O_APPEND)
			run := func(seed string) <-chan error {
				return j.start("env", "LAM_PID_SEED="+seed, bin+"/lam", "batch", "--lam-interval=1h", "--requeue", "touch "+j.top+"/again")
			}
			first := run("a")
			j.await(first, "reached")
			formattest.Must(t, syscall.Kill(-j.cmd.Process.Pid, end))
			<-first //nolint:errcheck // a signal has ended it
			j.open("1")
			formattest.Must(t, os.RemoveAll(j.top+"/again"))

			pidMax, record := procfs.PIDMax(), j.only("work/.lam/*/prog-*/step.json")
			setPIDMax(t, record, pidMax+1) // as if the first node had had more
			want := fmt.Sprintf("kernel.pid_max is %d, and the job's process ids need %d", pidMax, pidMax+1)
			unfit := run("b")
			j.await(unfit, "again")
			formattest.Must(t, syscall.Kill(-j.cmd.Process.Pid, syscall.SIGTERM)) // as the batch system does at a requeue
			if err := <-unfit; err == nil || !strings.Contains(j.stderr.String(), want) {
				t.Fatalf("want a requeue, as %s: %v", want, err)
			}
			setPIDMax(t, record, pidMax)

			formattest.Must(t, <-run("b"))
			out, err := os.ReadFile(j.top + "/out")
			formattest.Must(t, err)
			var own, before, after int
			_, err = fmt.Sscan(string(out), &own, &before, &after)
			if base := job.DrawPIDs(pidMax, []string{"LAM_PID_SEED=a"}).Base; err != nil || own != base || after <= before {
				t.Errorf("want %d and two rising ids: %v\n%s", base, err, out)
			}
		})
	}
}

func setPIDMax(t *testing.T, record string, pidMax int) {
	t.Helper()
	text, err := os.ReadFile(record)
	formattest.Must(t, err)
	var all map[string]json.RawMessage
	formattest.Must(t, json.Unmarshal(text, &all))
	all["pids"] = regexp.MustCompile(`"max":\s*\d+`).ReplaceAll(all["pids"], []byte(`"max":`+strconv.Itoa(pidMax)))
	text, err = json.Marshal(all)
	formattest.Must(t, err, os.WriteFile(record, text, 0o600))
}

// A stored job that was opened to a group is refused with a command, after which it resumes.
func TestStoredJobOpenedToGroup(t *testing.T) {
	tier.Engine(t)
	bin := publicDir(t)
	install(t, bin)
	formattest.Must(t, os.WriteFile(bin+"/prog", []byte(showsPIDs), 0o755))
	j := newGatedJob(t, bin+"/prog", nil, os.O_APPEND)
	first := j.start(bin+"/lam", "batch")
	j.await(first, "reached")
	formattest.Must(t, syscall.Kill(-j.cmd.Process.Pid, syscall.SIGTERM))
	<-first //nolint:errcheck // a signal has ended it
	j.open("1")
	formattest.Must(t, exec.CommandContext(t.Context(), "chmod", "-R", "g+w", j.top+"/work").Run())
	err := <-j.start(bin+"/lam", "batch")
	mend := regexp.MustCompile(`run: (chmod .*)`).FindStringSubmatch(j.stderr.String())
	if err == nil || mend == nil {
		t.Fatalf("want a refusal with a command: %v", err)
	}
	formattest.Must(t, exec.CommandContext(t.Context(), "sh", "-c", mend[1]).Run())
	formattest.Must(t, <-j.start(bin+"/lam", "batch"))
	if said := j.stderr.String(); !strings.Contains(said, "goes on from checkpoint") {
		t.Errorf("not resumed:\n%s", said)
	}
}
