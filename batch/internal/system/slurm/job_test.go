package slurm

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
)

// TestSlurmOutlook reads records of scontrol as they were seen.
func TestSlurmOutlook(t *testing.T) {
	const running = "JobId=6 JobState=RUNNING Restarts=0 RunTime=00:00:20 TimeLimit=00:01:00 StartTime=2026-12-17T20:27:15 EndTime=2026-12-17T20:28:15 PreemptTime=None"
	for _, c := range []struct {
		name, record string
		restarts     int
		want         system.Outlook
	}{
		{"in the middle", running, 0, system.Outlook{Left: 40 * time.Second}},
		{"without a limit", strings.Replace(running, "2026-12-17T20:28:15", "Unknown", 1), 0, system.Outlook{Left: system.Unlimited}},
		{"preempted, and requeued by Slurm", "JobState=COMPLETING Restarts=1 RunTime=00:00:00 TimeLimit=00:01:00 EndTime=Unknown", 0, system.Outlook{Fate: system.Returning}},
		{"second run, cancelled", "JobState=COMPLETING Reason=None Restarts=1 ExitCode=0:15 RunTime=00:00:04 TimeLimit=UNLIMITED PreemptTime=None", 1, system.Outlook{Fate: system.Cancelled}},
		{"preempted, and not requeued", "JobState=COMPLETING Restarts=0 ExitCode=0:15 RunTime=00:00:04 TimeLimit=UNLIMITED PreemptTime=2026-12-17T20:26:23", 0, system.Outlook{Fate: system.Ending}},
		{"preempted, with a time of grace", strings.Replace(running, "PreemptTime=None", "PreemptTime=2026-12-17T20:27:34", 1), 0, system.Outlook{Fate: system.Ending, Left: 40 * time.Second}},
		{"out of time", "JobState=COMPLETING Reason=TimeLimit ExitCode=0:0 Restarts=0 TimeLimit=00:01:00 PreemptTime=None", 0, system.Outlook{Fate: system.Ending}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got, err := slurmOutlook(fields(c.record), c.restarts); err != nil || got != c.want {
				t.Errorf("%+v %v; want %+v", got, err, c.want)
			}
		})
	}
	for _, bad := range []string{strings.Replace(running, "EndTime=2026", "EndTime=soon", 1), "", "JobState=STOPPED Reason=None", "JobState=COMPLETING Reason=DeadLine"} {
		if o, err := slurmOutlook(fields(bad), 0); err == nil {
			t.Errorf("%+v from %q", o, bad)
		}
	}
}

// TestCancelledInGrace: Slurm shows a job that is cancelled after it was preempted as
// one that was preempted, but it ends early.
func TestCancelledInGrace(t *testing.T) {
	const record = " Reason=None RunTime=00:00:06 StartTime=2026-12-18T17:42:09 PreemptTime=2026-12-18T17:42:11 "
	s := fakeJob(func(string) string { return "" }, func(context.Context, string, []string, string, ...string) (string, error) {
		return "JobState=RUNNING" + record + "EndTime=Unknown", nil
	})

	if o, err := s.Outlook(t.Context()); err != nil || o.Fate != system.Ending || o.Left != 0 || s.until != "" {
		t.Errorf("%+v %v: a job without a limit has no time left, either", o, err)
	}
	for end, want := range map[string]system.Fate{"2026-12-18T17:42:15": system.Cancelled, "2026-12-18T17:42:31": system.Ending, "2026-12-18T17:42:33": system.Ending} {
		said := ""
		s := fakeJob(func(string) string { return "" }, func(context.Context, string, []string, string, ...string) (string, error) { return said, nil })
		for _, now := range []struct {
			state string
			fate  system.Fate
		}{{"JobState=RUNNING" + record + "EndTime=2026-12-18T17:42:31", system.Ending}, {"JobState=COMPLETING" + record + "EndTime=" + end, want}} {
			said = now.state
			if o, err := s.Outlook(t.Context()); err != nil || o.Fate != now.fate {
				t.Errorf("%s: %+v %v, want %v", now.state, o, err, now.fate)
			}
		}
	}
}

// TestFields: values may have spaces.
// fakeJob returns a job whose commands are played by ask.
func fakeJob(getenv func(string) string, ask system.Asker) *Job {
	j, _ := Detect(getenv)
	j.Ask = ask
	return j
}

func TestFields(t *testing.T) {
	f := fields("JobId=1 JobName=my run CPUs/Task=2 StdOut=/home/a b/out.1 Power=\n")
	for k, want := range map[string]string{"JobName": "my run", "CPUs/Task": "2", "StdOut": "/home/a b/out.1", "Power": ""} {
		if got, ok := f[k]; !ok || got != want {
			t.Errorf("%s is %q, want %q", k, got, want)
		}
	}
}

func TestKillWait(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"KeepAliveTime = SYSTEM_DEFAULT\nKillWait                = 45 sec\n": 45 * time.Second, "": 30 * time.Second,
	} {
		if got := killWait(text); got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}
}

// TestRequeue: a site may refuse to run a job again, or carry it out and answer with
// an error; whatever it is, there is exactly one next run.
func TestRequeue(t *testing.T) {
	refused := errors.New("Requested operation is presently disabled")
	for _, c := range []struct {
		name string
		fail map[string]error // by the word after scontrol
		then string           // Restarts afterwards
		want []string
	}{
		{"at once", nil, "1", []string{"requeue", "update"}},
		{"done, with an error", map[string]error{"requeue": errors.New("Job is pending execution")}, "1", []string{"requeue", "update"}},
		{"not allowed", map[string]error{"requeue": refused}, "0", []string{"requeue"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var did []string
			env := map[string]string{"SLURM_JOB_ID": "7", "SLURM_ARRAY_JOB_ID": "7", "SLURM_ARRAY_TASK_ID": "3"}
			s := fakeJob(func(k string) string { return env[k] }, nil)
			s.Ask = func(_ context.Context, _ string, _ []string, name string, args ...string) (string, error) {
				restarts := "0"
				if slices.Contains(did, "requeue") {
					restarts = c.then
				}
				if args[0] != "show" {
					did = append(did, args[0])
				}
				if !strings.Contains(strings.Join(args, " "), "7_3") && args[1] != "config" {
					t.Errorf("%s %v: not of this task alone", name, args)
				}
				return "JobState=RUNNING Partition=main Restarts=" + restarts + " RunTime=00:00:01 EndTime=Unknown StartTime=2026-12-17T20:27:15", c.fail[args[0]]
			}
			err := s.Requeue(t.Context(), false)
			if (err != nil) != (c.then == "0") || !slices.Equal(did, c.want) {
				t.Errorf("%v %v; want %v", did, err, c.want)
			}
		})
	}
}
