package pmi

import (
	"context"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/job"
)

// crowd is Others whose ranks put one key each at every barrier. It counts the answers with puts.
type crowd struct {
	ranks   int
	answers atomic.Int64
}

func (c *crowd) Meet(_ context.Context, b Barrier) (map[string]string, error) {
	if b.Again {
		return map[string]string{}, nil
	}
	c.answers.Add(1)
	all := map[string]string{}
	maps.Copy(all, b.Puts)
	for r := range c.ranks {
		all[fmt.Sprint(b.Seq, "-", r)] = "theirs"
	}
	return all, nil
}

func podOf(t *testing.T, c *crowd) (*Server, client) {
	t.Helper()
	s, dial := serveWith(t, Config{KVSName: "kvs", Size: c.ranks + 1, Local: []job.Rank{0}, Others: c, Events: &events{}, Recall: true})
	return s, dial(0)
}

func exported(t *testing.T, s *Server) []byte {
	t.Helper()
	s.Pause()
	defer s.Resume()
	b, err := s.Export()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func imported(t *testing.T, s *Server, b []byte) {
	t.Helper()
	s.Pause()
	defer s.Resume()
	if err := s.Import(b); err != nil {
		t.Fatal(err)
	}
}

// TestImagesLackTheKeysOfOthers, which a new pod fetches when a rank wants one, and a survivor keeps.
func TestImagesLackTheKeysOfOthers(t *testing.T) {
	const found = "cmd=get_result rc=0 msg=success value="
	c := &crowd{ranks: 10_000}
	s, rank := podOf(t, c)
	rank.ask(hello, helloBack)
	rank.ask("cmd=put kvsname=kvs key=k value=mine", "cmd=put_result rc=0 msg=success")
	rank.ask("cmd=barrier_in", "cmd=barrier_out")
	rank.ask("cmd=barrier_in", "cmd=barrier_out")
	image := exported(t, s)
	if len(image) > 500 {
		t.Errorf("the state has %d bytes", len(image))
	}
	fetched := func(when string, want int64) {
		t.Helper()
		if got := c.answers.Swap(0); got != want {
			t.Errorf("%s: %d barriers fetched, want %d", when, got, want)
		}
	}
	fetched("at the start", 2)

	imported(t, s, image)
	rank.ask("cmd=get kvsname=kvs key=1-7", found+"theirs")
	fetched("a survivor", 0)

	rank.ask("cmd=barrier_in", "cmd=barrier_out")
	imported(t, s, image)
	rank.ask("cmd=get kvsname=kvs key=3-7", "cmd=get_result rc=-1 msg=key_3-7_not_found value=unknown")
	fetched("a survivor that was further", 1+2)

	s, rank = podOf(t, c)
	imported(t, s, image)
	rank.ask("cmd=barrier_in", "cmd=barrier_out")
	fetched("a new pod that reads no key", 1)
	image = exported(t, s)
	imported(t, s, image)
	rank.ask("cmd=put kvsname=kvs key=2-7 value=v", "cmd=put_result rc=-1 msg=duplicate_key_2-7")
	for key, value := range map[string]string{"k": "mine", "1-7": "theirs", "3-7": "theirs"} {
		rank.ask("cmd=get kvsname=kvs key="+key, found+value)
	}
	fetched("a new pod that does", 3)
}
