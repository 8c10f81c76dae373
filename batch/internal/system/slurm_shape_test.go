package system

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/check/formattest"
)

func TestNextRunKeepsTheShape(t *testing.T) {
	for _, c := range []struct {
		first                 int
		now, constraint, want string
	}{
		{1, "1", "(null)", "NumNodes=1-1 Features=rome&ib"},
		{2, "2", "rome|milan", "Features=rome&ib"},
		{2, "1", "[gpu*1&cpu*1]", ""},
		{2, "3", "[gpu*1&cpu*1]", "NumNodes=2-2"},
	} {
		var updates []string
		s, _ := NewSlurm(func(key string) string {
			return map[string]string{"SLURM_JOB_ID": "7", "SLURM_JOB_NUM_NODES": c.now}[key]
		})
		s.run = func(_ context.Context, _ []string, _ string, args ...string) (string, error) {
			if args[0] == "update" {
				updates = append(updates, args[2])
			}
			return map[string]string{"n1": "NodeName=n1\n   ActiveFeatures=rome,ib\n", "7": "JobId=7\n   Features=" + c.constraint + " DelayBoot=0\n"}[args[2]], nil
		}
		s.KeepShape(Shape{Nodes: c.first, First: "n1"})
		s.requestNodeCount(t.Context(), "7")
		if s.RequestFeatures(t.Context()); strings.Join(updates, " ") != c.want {
			t.Errorf("%+v: %v", c, updates)
		}
	}
}

func TestLogNamedAfterItsJob(t *testing.T) {
	s, _ := NewSlurm(func(key string) string {
		return map[string]string{"SLURM_JOB_ID": "45", "SLURM_ARRAY_JOB_ID": "41", "SLURM_ARRAY_TASK_ID": "3"}[key]
	})
	s.run = func(context.Context, []string, string, ...string) (string, error) { return "", nil }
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
	s, _ := NewSlurm(func(name string) string { return map[string]string{"PATH": bin}[name] })
	s.KeepShape(Shape{Nodes: 1})
	s.requestNodeCount(t.Context(), "7")
	called, _ := os.ReadFile(bin + "/called")
	if left, err := os.ReadDir(work); err != nil || len(left) > 0 || !strings.Contains(string(called), "NumNodes=1-1") {
		t.Errorf("scontrol %s left %v, %v", called, left, err)
	}
}
