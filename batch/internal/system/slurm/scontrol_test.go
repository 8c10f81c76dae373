package slurm

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
)

// shown is the layout of scontrol show job; TEXT stands wherever users choose the words.
const shown = `JobId=6 JobName=TEXT
   UserId=ann(1500) GroupId=ann(1500) MCS_label=N/A
   Priority=1 Nice=0 Account=(null) QOS=normal WCKey=LINE
   JobState=RUNNING Reason=None Dependency=(null)
   Requeue=1 Restarts=0 BatchFlag=1 Reboot=0 ExitCode=0:0
   RunTime=00:00:20 TimeLimit=00:01:00 TimeMin=N/A
   StartTime=2026-12-17T20:27:15 EndTime=2026-12-17T20:28:15 Deadline=N/A
   NodeList=n1
   Features=(null) DelayBoot=00:00:00
   Command=/home/ann/job.sh TEXT
   WorkDir=/home/LINE
   Comment=TEXT
   StdErr=/home/LINE.err
   StdIn=/dev/null
   StdOut=/home/LINE
   Power=

`

func TestUsersTextStaysText(t *testing.T) {
	for _, text := range []string{
		"", "scan Restarts=3", "run T=300 K ", "a JobState=CANCELLED", "a PreemptTime=1 EndTime=2", "a StdOut=/x NodeList=n9",
		"two\nRestarts=3", "pasted\n   JobState=FAILED PreemptTime=1\n   StdOut=/x",
	} {
		line, _, _ := strings.Cut(text, "\n")
		r := jobRecord(strings.NewReplacer("TEXT", text, "LINE", line).Replace(shown), text)
		if o, err := slurmOutlook(r, 0); err != nil || o != (system.Outlook{Left: 40 * time.Second}) {
			t.Errorf("%q: %+v, %v", text, o, err)
		}
		if r["NodeList"] != "n1" || r["StdOut"] != "/home/"+line || r["StdErr"] != "/home/"+line+".err" {
			t.Errorf("%q: %q", text, r)
		}
	}
}

// A job with a limit of 120 s has run for 10 s, was suspended for 75 s, and has run for 20 s more.
func TestSuspensionIsNoTimeLeft(t *testing.T) {
	const resumed = "RunTime=00:00:30 TimeLimit=00:02:00 StartTime=2026-12-17T20:00:00 SuspendTime=2026-12-17T20:01:25 SecsPreSuspend=10 EndTime=2026-12-17T"
	for end, want := range map[string]time.Duration{"20:03:15": 90 * time.Second, "20:02:00": 15 * time.Second} { // its limit; a grace period
		if got, err := slurmLeft(fields(resumed + end)); err != nil || got != want {
			t.Errorf("until %s: %v, %v; want %v", end, got, err, want)
		}
	}
}

func TestEarlyStartSkipsNoProlog(t *testing.T) {
	for _, c := range []struct {
		config, nodes string
		early         bool
	}{
		{"Prolog = (null)\nPrologSlurmctld = /etc/p\nPrologFlags = (null)", "2", true},
		{"Prolog = /etc/p\nPrologFlags = Alloc,Contain", "2", true},
		{"Prolog = /etc/p\nPrologFlags = (null)", "1-1", true},
		{"Prolog = /etc/p\nPrologFlags = (null)", "2", false},
		{"Prolog[0] = /etc/p\nPrologFlags = (null)", "1-4", false},
	} {
		early := false
		s := fakeJob(func(string) string { return "" }, func(_ context.Context, _ string, _ []string, _ string, args ...string) (string, error) {
			if early = early || args[0] == "update"; args[1] == "config" {
				return c.config, nil
			}
			return "JobState=RUNNING EndTime=Unknown NumNodes=" + c.nodes, nil
		})

		if err := s.Requeue(t.Context(), false); err != nil || early != c.early {
			t.Errorf("%+v: early start: %v, %v", c, early, err)
		}
	}
}

func TestNoWaitForMissingScontrol(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	s, _ := Detect(os.Getenv)
	if _, err := system.AwaitJob(t.Context(), s, func(text string) { t.Fatal(text) }); !errors.Is(err, exec.ErrNotFound) {
		t.Errorf("got %v", err)
	}
}
