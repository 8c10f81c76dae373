package pbs

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
)

func TestTorqueAttributes(t *testing.T) {
	attrs := parseAttributes(`Job Id: 5.head
    Job_Name = relax
    Output_Path = login:/home/me/a b/re
	lax.o5
    Rerunable = False
    Resource_List.mem = 2gb
    Resource_List.nodect = 1
    Resource_List.nodes = 1:ppn=4
    Resource_List.walltime = 01:00:00
    Variable_List = PBS_O_HOME=/home/me,BASH_FUNC_f%%=() { true
},
	A=1\,2
    submit_args = -lmem=2gb job.sh
    start_time = Mon Jan  5 10:00:00 2026

`)
	want := "-N|relax|-o|login:/home/me/a b/relax.o5|-r|n|-l|mem=2gb|-l|nodes=1:ppn=4|-l|walltime=01:00:00"
	if got := strings.Join(copyOptions(attrs, "#PBS -l nodes=1:ppn=4\nnodect=1").Words(), "|"); got != want {
		t.Errorf("options %s, want %s", got, want)
	}
	env := []string{"A=1,2", "HOME=/", "BASH_FUNC_f%%=()", "PBS_O_HOME=/", "PBS_ARRAYID=3", "PBS_JOBID=5.head", "CUDA_VISIBLE_DEVICES=1", "PATH=/bin", "PBS_O_PATH=/opt/bin"}
	if got := strings.Join(copyVariables(attrs["Variable_List"], env), " "); got != "A=1,2 HOME=/ BASH_FUNC_f%%=() PBS_ARRAYID=3 PATH=/bin:/opt/bin" {
		t.Errorf("variables %s", got)
	}
	for before, want := range map[time.Duration]time.Duration{10 * time.Minute: 50 * time.Minute, 5 * time.Hour: time.Hour, -time.Hour: time.Hour} {
		attrs["start_time"] = time.Now().Add(-before).UTC().Format(time.ANSIC)
		if got, err := timeLeft(attrs, time.Now()); err != nil || got.Round(5*time.Minute) != want {
			t.Errorf("started %v before its script: %v left, %v", before, got, err)
		}
	}
}

// withQstat returns a run whose qstat is a shell script.
func withQstat(t *testing.T, script string) *run {
	t.Helper()
	bin := t.TempDir()
	for _, name := range []string{"qstat", "qselect"} {
		if err := os.WriteFile(bin+"/"+name, []byte("#!/bin/sh\n"+script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	client := system.NewClient(func(key string) string { return map[string]string{"PATH": bin}[key] })
	return &run{Detected: system.Detected{Described: &system.Described{Client: client}}}
}

func TestPolledLimit(t *testing.T) {
	for attributes, want := range map[string]job.PolledLimit{
		"": {},
		"    Resource_List.mem = 1gb\n    Resource_List.vmem = 2048mb": {Resident: 1 << 30, Virtual: 2 << 30},
	} {
		warned := false
		got := system.PolledLimit(t.Context(), withQstat(t, "echo '    job_state = R\n"+attributes+"'"), func(string) { warned = true })
		if got != want || warned != (want.Virtual > 0) {
			t.Errorf("%q: %+v; warned: %v", attributes, got, warned)
		}
	}
}

// The user has two jobs.
func TestRoomForSuccessor(t *testing.T) {
	for limit, full := range map[string]bool{"": false, "[u:PBS_GENERIC=2]": true, "[u:PBS_GENERIC=2],[u:me=3]": false, "[u:other=1]": false} {
		r := withQstat(t, `case $1 in -Qf) echo '    max_queued = `+limit+`';; -q) echo 1.s 2.s;; esac`)
		if err := r.checkRoom(t.Context(), map[string]string{"Job_Owner": "me@login", "queue": "workq"}); (err != nil) != full {
			t.Errorf("%q: %v", limit, err)
		}
	}
}

func TestParseDependencies(t *testing.T) {
	got := fmt.Sprint(parseDependencies("afterany:3.srv@srv,beforeok:4.srv@srv.site:5[].srv@srv:6.far@near"))
	if want := "map[afterany:[3.srv] beforeok:[4.srv 5[].srv 6.far@near]]"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
