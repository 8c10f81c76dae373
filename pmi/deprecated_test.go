package pmi

import (
	"bufio"
	"context"
	"testing"

	"github.com/lampause/lampause/job"
)

// otherPod is a Fencer that answers with one put.
type otherPod struct{}

func (otherPod) Fence(context.Context, Fence) (map[string]string, error) {
	return map[string]string{"theirs": "1"}, nil
}

func TestDeprecatedFencer(t *testing.T) {
	s, err := New(Config{KVSName: "kvs", Size: 2, Local: []job.Rank{0}, Fencer: otherPod{}, Prober: noProbe{}, Events: &events{}})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Run(t.Context()) }()
	t.Cleanup(func() { <-done }) //nolint:errcheck // only waits for the end
	end := s.RankEnd(0)
	rank := client{t, end, bufio.NewReader(end)}
	rank.ask(hello, helloBack)
	rank.ask("cmd=put kvsname=kvs key=ours value=0", "cmd=put_result rc=0 msg=success")
	rank.ask("cmd=barrier_in", "cmd=barrier_out")
	rank.ask("cmd=get kvsname=kvs key=theirs", "cmd=get_result rc=0 msg=success value=1")
	if got := s.Fences(); len(got) != 1 || got[0].Puts["ours"] != "0" {
		t.Errorf("Fences() = %+v, want one with the rank's put", got)
	}
	if got := s.Arrivals(); len(got) != 1 || got[0] != 1 {
		t.Errorf("Arrivals() = %v, want one of rank 0", got)
	}
}
