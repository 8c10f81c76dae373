package slurm

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/test/formattest"
)

// The job began on n1, and this run is on n2.
func TestNextRunKeepsTheShape(t *testing.T) {
	const mixed = "rome,rack1,ib milan,rack2,ib rome,rack3,ib rome,rack1"
	for _, c := range []struct {
		first                           int
		now, features, constraint, want string
	}{
		{1, "1", mixed, "(null)", "NumNodes=1-1 Features=rome"},
		{2, "2", mixed, "ib", "Features=ib&rome"},
		{2, "2", mixed, "rome|milan", "Features=(rome|milan)&rome"},
		{2, "2", "zen3,rack1 zen3,rack2 zen3,rack3", "(null)", ""},
		{2, "2", "(null) milan (null)", "(null)", ""},
		{2, "1", mixed, "[gpu*1&cpu*1]", ""},
		{2, "3", mixed, "[gpu*1&cpu*1]", "NumNodes=2-2"},
	} {
		var updates []string
		s, _ := Detect(func(key string) string {
			return map[string]string{"SLURM_JOB_ID": "7", "SLURM_JOB_NUM_NODES": c.now, "SLURMD_NODENAME": "n2"}[key]
		})
		nodes := ""
		for i, features := range strings.Fields(c.features) {
			nodes += fmt.Sprintf("NodeName=n%d Arch=x86_64\n   ActiveFeatures=%s\n\n", i+1, features)
		}
		s.Ask = func(_ context.Context, _ string, _ []string, _ string, args ...string) (string, error) {
			if args[0] == "update" {
				updates = append(updates, args[2])
			}
			return map[string]string{"node": nodes, "job": "JobId=7\n   Features=" + c.constraint + " DelayBoot=0\n"}[args[1]], nil
		}
		s.KeepShape(system.Shape{Nodes: c.first, First: "n1"})
		s.requestNodeCount(t.Context())
		if s.RequestFeatures(t.Context()); strings.Join(updates, " ") != c.want {
			t.Errorf("%+v: %v", c, updates)
		}
	}
}

// The signals of a requeue reach the scontrol that follows it.
func TestUpdateOutlastsSignals(t *testing.T) {
	bin := t.TempDir()
	formattest.Must(t, os.WriteFile(bin+"/scontrol", []byte("#!/bin/sh\nmkdir "+bin+"/once && kill $$\necho \"$3\" >"+bin+"/called\n"), 0o755))
	s, _ := Detect(func(name string) string { return map[string]string{"PATH": bin}[name] })
	err := s.update(t.Context(), "StartTime=now")
	if called, _ := os.ReadFile(bin + "/called"); err != nil || string(called) != "StartTime=now\n" {
		t.Errorf("%q, %v", called, err)
	}
}

func TestLogNamedAfterItsJob(t *testing.T) {
	s, _ := Detect(func(key string) string {
		return map[string]string{"SLURM_JOB_ID": "45", "SLURM_ARRAY_JOB_ID": "41", "SLURM_ARRAY_TASK_ID": "3"}[key]
	})
	s.Ask = func(context.Context, string, []string, string, ...string) (string, error) { return "", nil }
	j, err := s.Job(t.Context())
	formattest.Must(t, err)
	for name, want := range map[string]bool{
		"slurm-41_3.out": true, "a.41.003": true, "relax.o45": true, "45": true, "slurm-41.out": false, "41_30": false, "log": false, "145.out": false,
	} {
		if j.Names("/45/"+name) != want {
			t.Errorf("%s: want %v", name, want)
		}
	}
}

func TestScontrolLeavesNoFiles(t *testing.T) {
	bin, work := t.TempDir(), t.TempDir()
	t.Chdir(work)
	if err := os.WriteFile(bin+"/scontrol", []byte("#!/bin/sh\ntouch slurm_job_7_resize.sh\necho \"$@\" >"+bin+"/called\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	s, _ := Detect(func(name string) string { return map[string]string{"PATH": bin}[name] })
	s.KeepShape(system.Shape{Nodes: 1})
	s.requestNodeCount(t.Context())
	called, _ := os.ReadFile(bin + "/called")
	if left, err := os.ReadDir(work); err != nil || len(left) > 0 || !strings.Contains(string(called), "NumNodes=1-1") {
		t.Errorf("scontrol %s left %v, %v", called, left, err)
	}
}
