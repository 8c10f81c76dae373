package lead

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// The command is asked about dead nodes that a recovery waits for, again while it is not
// sure, and only its 0 is evidence. n3 is back, and n4 may be, as its job has been waiting
// for a spare: they must not lose their power.
func TestFence(t *testing.T) {
	old := func(n job.NodeID) scheduler.OldPod {
		return scheduler.OldPod{Place: scheduler.NodeRef{Node: n, Boot: 1}}
	}
	s := &replica{st: scheduler.State{
		Nodes: map[job.NodeID]scheduler.Node{"n1": {ID: "n1", State: scheduler.Alive, Boot: 1}, "n2": {ID: "n2", State: scheduler.Dead, Boot: 1}, "n3": {ID: "n3", State: scheduler.Alive, Boot: 2}, "n4": {ID: "n4", State: scheduler.Dead, Boot: 1}},
		Jobs:  map[job.ID]*scheduler.Job{2: {ID: 2, Recovery: &scheduler.Recovery{Waiting: true, Old: []scheduler.OldPod{old("n4"), old("n2")}}}, 1: {ID: 1, Recovery: &scheduler.Recovery{Old: []scheduler.OldPod{old("n1"), old("n2"), old("n3")}}}},
	}}
	dir := t.TempDir()
	script := filepath.Join(dir, "fence")
	// The first call is not sure yet.
	text := "#!/bin/sh\necho \"$*\" >>" + dir + "/calls\n[ $(wc -l <" + dir + "/calls) -ge 2 ]\n"
	if err := os.WriteFile(script, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	defer cancel()
	l := New(Config{
		Scheduler: s, Fence: []string{script, "--off"}, Log: lamdtest.Log(t),
		News: func(uint64) <-chan struct{} { return nil },
	})
	var told []conduct.Event
	l.fence(ctx, func(ev conduct.Event) bool {
		told = append(told, ev)
		cancel()
		return true
	})
	want := []conduct.Event{conduct.Evidence{Node: scheduler.NodeRef{Node: "n2", Boot: 1}, Source: "fence", Certain: true}}
	if diff := cmp.Diff(want, told); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]scheduler.Command{{Off: &scheduler.NodeRef{Node: "n2", Boot: 1}}}, s.applied); diff != "" {
		t.Error(diff)
	}
	calls, err := os.ReadFile(filepath.Join(dir, "calls"))
	if err != nil || string(calls) != "--off n2\n--off n2\n" {
		t.Errorf("called with %q, %v", calls, err)
	}
}
