package scheduler

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// A voter that lost its log has got the beginning of it again when the network breaks. That
// tells of a cluster in which it is the majority, alone or with a voter that was replaced:
// there must be no second leader. Afterwards it gets the rest, and votes as before.
func TestBeginningOfALog(t *testing.T) {
	for name, voters := range map[string]int{"with a former voter": 3, "the only voter once": 1} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) { loseLog(t, voters) })
		})
	}
}

func loseLog(t *testing.T, voters int) {
	with := voters > 1
	c := newCluster(t, voters)
	defer c.close()
	c.joinAll(voters)
	lost, former := job.NodeID("n1"), job.NodeID("n2")
	keep := lost
	if with {
		keep = former
	}
	c.stop(keep)
	beginning := filepath.Join(t.TempDir(), "log")
	if err := os.CopyFS(beginning, os.DirFS(filepath.Join(c.dir, string(keep)))); err != nil {
		t.Fatal(err)
	}
	if !with {
		c.start(1, nil)
	}
	for i := voters + 1; i <= max(3, 2*voters); i++ {
		m := c.start(i, nil)
		c.apply(Command{Join: &Join{Node: m.id, Addr: strings.TrimSuffix(m.addr, ":7947"), Boot: 1, Slots: 2}})
	}
	leave := func(id job.NodeID) {
		c.apply(Command{DeclareDead: &DeclareDead{Nodes: []NodeRef{{Node: id, Boot: 1}}}})
		time.Sleep(10 * time.Second) // another one votes instead
	}
	if with {
		leave(former)
	}
	time.Sleep(10 * time.Second)
	c.stop(lost)
	leave(lost)
	since, err := c.leader().Unseat(context.Background(), lost)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(c.dir, string(lost))
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(dir, os.DirFS(beginning)); err != nil {
		t.Fatal(err)
	}
	for _, m := range c.members {
		c.net.setCut(m.addr, true)
	}
	c.since = since
	again := []*member{c.start(1, nil)}
	c.since = Position{}
	if with {
		again = append(again, c.start(2, nil))
	}
	time.Sleep(time.Minute)
	led := 0
	for _, m := range again {
		m.mu.Lock()
		led += len(m.terms)
		m.mu.Unlock()
	}
	if led > 0 {
		t.Errorf("%d leaders of a cluster that is no more", led)
	}
	for _, m := range c.members {
		c.net.setCut(m.addr, false)
	}
	c.apply(Command{Join: &Join{Node: lost, Addr: "10.0.0.1", Boot: 2, Slots: 2, Fresh: true}})
	time.Sleep(10 * time.Second)
	if again[0].since.Load() != nil || again[0].State().Nodes[lost].Boot != 2 {
		t.Error("it has the log, and does not vote")
	}
}
