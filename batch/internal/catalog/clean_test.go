package catalog

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/test/formattest"
)

// fixture is a stored job slurm-c-7, and a Slurm whose squeue is a script.
type fixture struct {
	*testing.T
	top  string
	step *ledger.Step
}

func newFixture(t *testing.T) fixture {
	f := fixture{T: t, top: t.TempDir()}
	f.command("scontrol", `case $* in *job*) exec "${0%/*}/job" "$3"; esac; echo ClusterName = c; echo "SlurmctldHost[0] = ctl"`)
	f.command("job", "echo Invalid job id specified >&2; exit 1")
	f.command("squeue", "")
	l, err := ledger.Open(t.Context(), f.top+"/work/.lam", system.Job{ID: "slurm-c-7", Run: "1"})
	formattest.Must(t, err)
	f.step, err = l.Claim(t.Context(), ScriptStep, job.Program{Argv: []string{"job"}}, "", nil)
	formattest.Must(t, err)
	f.step.Record.Files = journal.Config{Dirs: []string{f.top + "/work"}, Key: "K"}
	f.write(".lampause-K/playing", "")
	formattest.Must(t, f.step.Save(), f.step.Close(), IndexOf(f.getenv).update("slurm-c-7", system.Identity{}, func(e *entry) {
		e.Ledger, e.Journals = l.Dir, []journal.Config{f.step.Record.Files}
	}))
	return f
}

func (f fixture) getenv(key string) string {
	return map[string]string{"HOME": f.top, "PATH": f.top}[key]
}

func (f fixture) write(name, text string) { formattest.Write(f.T, filepath.Join(f.top, name), text) }

func (f fixture) command(name, text string) {
	formattest.Must(f.T, os.WriteFile(filepath.Join(f.top, name), []byte("#!/bin/sh\n"+text), 0o700))
}

func (f fixture) find() *Survey { return Find(f.getenv, func(err error) { f.Error(err) }) }

func (f fixture) jobs() []*Job {
	s := f.find()
	return s.Inspect(f.Context(), s.Jobs)
}

func (f fixture) calls(change func(*ledger.Calls)) {
	formattest.Must(f.T, f.step.Ledger.Update(f.Context(), func(c *ledger.Calls) error { change(c); return nil }))
}

func TestWhatStays(t *testing.T) {
	const dir = "work/.lam/slurm-c-7/"
	for reason, prepare := range map[string]func(fixture){
		"7 is queued": func(f fixture) { f.command("squeue", "echo '7|SOME_NEW_STATE'") },
		"8 is running": func(f fixture) {
			f.command("squeue", "echo '8|RUNNING'")
			f.calls(func(c *ledger.Calls) { c.Heir = "slurm-c-8" })
		},
		"unknown whether": func(f fixture) { f.command("squeue", "exit 1") },
		"no such cluster": func(f fixture) {
			f.command("scontrol", "case $1 in --clusters=c) echo no such cluster >&2; exit 1; esac; echo ClusterName = d")
		},
		"its server is far": func(f fixture) {
			f.calls(func(c *ledger.Calls) {
				c.AddJob("slurm-c-7", system.Identity{Kind: system.KindSlurm, Cluster: "c", Server: "far", Number: "7"})
			})
		},
		"7 is running": func(f fixture) {
			f.command("squeue", "echo '  7 main job R'")
			f.command("job", "echo JobState=RUNNING")
		},
		"shows no JobState": func(f fixture) { f.command("squeue", "echo maintenance"); f.command("job", "echo maintenance") },
		"without naming its server": func(f fixture) {
			f.write(dir+"script/1/pod0/x", "")
			f.write(dir+"script/1/COMMITTED", "")
			f.step.Record.Marks = map[job.Epoch]ledger.Mark{1: {}}
			formattest.Must(f.T, f.step.Save())
		},
		"is unfinished":      func(f fixture) { f.write(".lampause-K/playing", "..") },
		"undelivered output": func(f fixture) { f.write(dir+"script/rest.1", "result") },
		"log lacks": func(f fixture) {
			f.write("log", "")
			formattest.Write(f.T, f.step.Ledger.CopyOf(f.top+"/log"), "result")
			f.calls(func(c *ledger.Calls) { c.Outputs = map[string]ledger.Output{f.top + "/log": {Bytes: 6, Copied: 6}} })
		},
		"set aside in":                     func(f fixture) { f.write(dir+aside.Prefix+"K/data", "mine") },
		"step.json: written by a newer":    func(f fixture) { f.write(dir+"script/step.json", `{"version":99}`) },
		"history.json: written by a newer": func(f fixture) { f.write(dir+".replay/history.json", `{"version":99}`) },
	} {
		f := newFixture(t)
		prepare(f)
		if err := f.jobs()[0].Removable(false); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("%v; want %q", err, reason)
		}
	}
}

func TestRemove(t *testing.T) {
	for _, byHand := range []string{"nothing", ".lam"} {
		f := newFixture(t)
		f.write(aside.Prefix+"K/data", "mine")
		formattest.Must(t, os.RemoveAll(f.top+"/work/"+byHand))
		j := f.jobs()[0]
		formattest.Must(t, j.Removable(false), j.Remove(t.Context(), false))
		if !gone(f.top+"/work/.lam") || !gone(f.top+"/.lampause-K") || gone(f.top+"/"+aside.Prefix+"K/data") {
			t.Errorf("after the user has removed %s: %v", byHand, journal.Glance(f.top))
		}
		e := f.jobs()[0].last()
		e.Time = e.Time.Add(-remembered)
		formattest.Must(t, format.Save(IndexOf(f.getenv).path(e.Job), &e))
		if len(f.jobs()) > 0 || len(f.find().Jobs) > 0 {
			t.Error("an old job is still listed")
		}
	}
}

// The list of the queue may be old, or filtered by a site's wrapper.
func TestRemoveAsksAgain(t *testing.T) {
	for _, c := range []struct {
		answer               string
		heir, ended, removed bool
	}{
		{answer: "echo JobState=FAILED", removed: true},
		{answer: "echo JobState=PENDING", ended: true},
		{answer: "echo JobState=REVOKED"},
		{answer: "echo JobState=FAILED; echo JobState=PENDING"},
		{answer: "[ $1 = 8 ] && echo JobState=PENDING || echo JobState=FAILED", heir: true},
		{answer: "exit 0"},
		{answer: "exit 1"},
		{answer: "exit 1", ended: true, removed: true},
	} {
		f := newFixture(t)
		j := f.jobs()[0]
		if f.command("job", c.answer); c.heir {
			formattest.Must(t, j.ledger.AddWaiting(t.Context(), "slurm-c-8", system.ParseName("slurm-c-8"), false))
		}
		if err := j.Remove(t.Context(), c.ended); (err == nil) != c.removed || gone(f.step.Dir) != c.removed {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestResumedMeanwhile(t *testing.T) {
	f := newFixture(t)
	j := f.jobs()[0]
	formattest.Must(t, j.ledger.AddWaiting(t.Context(), "slurm-c-8", system.Identity{}, true))
	if j.Remove(t.Context(), true) == nil || gone(f.step.Dir) {
		t.Error("the job was removed")
	}
}

func TestOlderJobStaysListed(t *testing.T) {
	f := newFixture(t)
	x := IndexOf(f.getenv)
	formattest.Must(t, x.update("slurm-c-7", system.Identity{}, func(e *entry) { e.Run = "1" }))
	formattest.Must(t, x.Submitted("slurm-c-7", system.Identity{}, "new", f.top+"/other/.lam/slurm-c-7", time.Now()))
	if all := f.jobs(); len(all) != 2 || all[0].ID != "7" || all[1].ID != "7" {
		t.Errorf("jobs: %+v", all)
	}
	if named, err := f.find().Named("7"); err != nil || len(named) != 1 || named[0].last().Name != "new" {
		t.Errorf("7 names %+v, %v", named, err)
	}
}

func TestNamed(t *testing.T) {
	f := newFixture(t)
	for _, name := range []string{"slurm-far_2-7", "slurm-c-9_10", "slurm-c-9_2", "job-5.server"} {
		formattest.Must(t, IndexOf(f.getenv).Submitted(name, system.Identity{}, "", f.top+"/"+name, time.Now()))
	}
	for word, want := range map[string]string{"7": "7 7 doubt", "slurm-c-7": "7 ", "9": "9_2 9_10 ", "9_2": "9_2 ", "5": "5.server ", "2": "", "": ""} {
		jobs, err := f.find().Named(word)
		got := ""
		for _, j := range jobs {
			got += j.ID + " "
		}
		if err != nil {
			got += "doubt"
		}
		if got != want {
			t.Errorf("%q names %q; want %q", word, got, want)
		}
	}
}
