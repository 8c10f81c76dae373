package directory

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/fabriccheck"
	"github.com/lampause/lampause/test/faketime"
)

// pods are the directories of a job, at the addresses 127.0.0.1 and so on.
type pods struct {
	t            *testing.T
	all          []*Directory
	incarnations []atomic.Uint32
	questions    atomic.Int32
	cut          atomic.Bool // no pod reaches another
	warnings     chan string
	running      sync.WaitGroup
}

func newPods(t *testing.T, count int) *pods {
	t.Helper()
	p := &pods{t: t, incarnations: make([]atomic.Uint32, count), warnings: make(chan string, 100)}
	var book []job.PodAddress
	for i := range count {
		book = append(book, job.PodAddress{Pod: job.PodIndex(i), IP: netip.AddrFrom4([4]byte{127, 0, 0, byte(i + 1)})})
	}
	for i := range count {
		d := New(Config{
			Self: job.PodIndex(i), Node: job.NodeID(fmt.Sprint("n", i+1)), Book: func() []job.PodAddress { return book }, Ask: p.ask,
			Incarnation: func() job.Incarnation { return job.Incarnation(p.incarnations[i].Load()) },
			Site:        func() fabriccheck.Site { return fabriccheck.Site{Link: "lo", Job: t.Name(), OneNode: count == 1} },
			Warn:        func(text string) { p.warnings <- text },
		})
		p.all = append(p.all, d)
		p.running.Go(func() { _ = d.Run(t.Context()) })
	}
	t.Cleanup(p.running.Wait)
	return p
}

func (p *pods) ask(ctx context.Context, pod job.PodAddress, q json.RawMessage) (json.RawMessage, error) {
	if p.questions.Add(1); p.cut.Load() {
		return nil, errors.New("no route")
	}
	a, err := p.all[pod.Pod].Answer(ctx, q)
	if err != nil {
		return nil, err
	}
	return json.Marshal(a)
}

// client is a rank's end of its connection.
type client struct {
	net.Conn
	t     *testing.T
	lines chan string
}

const disconnected = "disconnected"

func (p *pods) connect(pod int, lines ...string) *client {
	ours, theirs := net.Pipe()
	c := &client{ours, p.t, make(chan string, 1000)}
	p.running.Go(func() { p.all[pod].Serve(p.t.Context(), theirs) })
	p.running.Go(func() {
		for in := bufio.NewScanner(ours); in.Scan(); {
			c.lines <- in.Text()
		}
		c.lines <- disconnected
	})
	for _, line := range lines {
		c.say(line)
	}
	return c
}

func (c *client) say(line string) { _, _ = fmt.Fprintln(c, line) }

// wants checks all that has come after a while of virtual time.
func (c *client) wants(want ...string) {
	c.t.Helper()
	time.Sleep(time.Second)
	var got []string
	for len(c.lines) > 0 {
		got = append(got, <-c.lines)
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		c.t.Errorf("got %q, want %q", got, want)
	}
}

func TestLookups(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p := newPods(t, 2)
		a := p.connect(0, "publish a 1:aa", "find b 127.0.0.2", "find c 127.0.0.1")
		a.wants()
		b := p.connect(1, "publish b 2:bb", "publish d 2:bb", "find a 127.0.0.1")
		c := p.connect(0, "publish c 3:")
		b.wants("at a 1:aa")
		if len(a.lines) != 2 {
			t.Errorf("%d answers to two lookups", len(a.lines))
		}
		before := p.questions.Load()
		c.say("find d 127.0.0.2")
		c.wants("at d 2:bb")
		c.say("find gone 127.0.0.2")
		c.Close()
		c.wants(disconnected)
		if asked := p.questions.Load() - before; asked > 2 {
			t.Errorf("%d questions for a known contact and a rank that has left", asked)
		}
	})
}

// One rank that closes its provider makes all others do so once, also in a pod that only knows one of its peers.
func TestGenerations(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p := newPods(t, 4)
		a, b, c := p.connect(0, "publish a 1:"), p.connect(1, "publish b 1:", "find a 127.0.0.1", "find c 127.0.0.3"), p.connect(2, "publish c 1:")
		apart, opening := p.connect(3, "publish d 1:"), p.connect(0)
		time.Sleep(time.Second)
		a.Close()
		p.cut.Store(true)
		a = p.connect(0, "publish a 2:", "find c 127.0.0.3")
		c.wants()
		p.cut.Store(false)
		c.wants(disconnected)
		if a.wants(); len(b.lines) != 3 {
			t.Errorf("want two answers and the end, got %d lines", len(b.lines))
		}
		b, c = p.connect(1, "publish b 2:", "find a 127.0.0.1"), p.connect(2, "publish c 2:")
		a.wants("at c 2:")
		b.wants("at a 2:")
		c.wants()
		apart.wants()
		opening.wants()

		b.say("withdraw b")
		p.connect(1, "publish b 3:").wants()
		a.wants()
	})
}

// A pod that is still in an earlier incarnation neither gets contacts nor gives any.
func TestIncarnations(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p := newPods(t, 2)
		p.incarnations[0].Store(1)
		a, b := p.connect(0, "publish a 2:", "find b 127.0.0.2"), p.connect(1, "publish b 1:", "find a 127.0.0.1")
		a.wants()
		b.wants()
		p.incarnations[1].Store(1)
		b.wants(disconnected)
		p.connect(1, "publish b 2:")
		a.wants("at b 2:")
	})
}

func TestUnreachablePod(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p := newPods(t, 2)
		p.cut.Store(true)
		a := p.connect(1, "open ")
		a.wants()
		time.Sleep(checkLimit)
		if a.wants("off"); len(p.warnings) != 1 {
			t.Errorf("%d warnings", len(p.warnings))
		}
	})
}
