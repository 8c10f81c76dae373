package mpi

import "testing"

func TestKilledTaskGetsNoGrace(t *testing.T) {
	for code, want := range map[int]int{1: 0, 137: 1} {
		j := &Job{kind: "pmi2", Setups: make([]*Setup, 2), Aborted: make(chan Abort, 1)}
		if j.Receive(0, &Message{Lost: &Abort{Code: code}}); len(j.Aborted) != want {
			t.Errorf("after status %d: %d aborts at once, want %d", code, len(j.Aborted), want)
		}
	}
}
